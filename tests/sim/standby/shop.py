"""A shop in the simulated swarm, whose clients write all the time and remember every acknowledgement."""

from __future__ import annotations

import itertools
import re
import shlex
from datetime import datetime
from typing import NamedTuple

from shoal.lib.units import SECOND_NS
from tests.sim.cluster.host import EPOCH_NS
from tests.sim.swarm.host import Host
from tests.sim.swarm.swarm import Swarm

SERVER = "image: busybox, restart: always"
FILE = f"""
services:
  db: {{{SERVER}, volumes: ["data:/data"]}}
  web: {{{SERVER}, volumes: ["uploads:/uploads"]}}
volumes: {{data: , uploads: }}
"""
VOLUMES = {"shop_db": "shop_data", "shop_web": "shop_uploads"}
WRITE_SECONDS = 0.5
# hosts' clocks differ by less
SKEW_SECONDS = 0.6


class Write(NamedTuple):
    row: int
    volume: str
    host: str
    at_seconds: float


class Shop:
    """Three managers, and the data on h3. `overlaps`: the moments at which two hosts have acknowledged writes."""

    def __init__(self, swarm: Swarm, flags: str = "--standby-failover 12s", compose_file: str = FILE) -> None:
        self.swarm, self.writes, self.overlaps = swarm, [], []
        self._rows = itertools.count(1)
        swarm.promote("h2", "h3")
        swarm.hosts["h4"].power_off()
        swarm.pass_seconds(20)
        swarm.shoal("node rm --force h4")
        swarm.shoal(f"swarm update {flags}")
        for name in ("h1", "h2"):
            swarm.shoal(f"node update --availability pause {name}")
        swarm.deploy("shop", compose_file)
        for name in ("h1", "h2"):
            swarm.shoal(f"node update --availability active {name}")
        self.hosts = [swarm.hosts[name] for name in ("h1", "h2", "h3")]
        self._write()
        swarm.pass_seconds(30)

    def _write(self) -> None:
        loop = self.swarm.world.loop
        loop.call_later(WRITE_SECONDS, self._write, context=loop.neutral)
        for volume in VOLUMES.values():
            serving = self._serving(volume)
            self.overlaps += [loop.now] * (len(serving) > 1)
            for host in serving:
                write = Write(next(self._rows), volume, host.name, loop.now)
                host.volumes.rows.setdefault(volume, []).append(write.row)
                self.writes.append(write)

    def _serving(self, volume: str) -> list[Host]:
        sound = (host for host in self.hosts if not host.volumes.pool.is_dead)
        return [host for host in sound if any(map(self.swarm.world.fences.lets_through, host.volumes.writers(volume)))]

    @property
    def home(self) -> Host | None:
        """The one host that takes writes to all volumes."""
        places = [self._serving(volume) for volume in VOLUMES.values()]
        return places[0][0] if len(places[0]) == 1 and places[0] == places[1] else None

    @property
    def standby(self) -> Host:
        (name,) = {each["Standby"] for each in self.swarm.get("/shoal/standby")["Copies"]}
        return self.swarm.hosts[name]

    @property
    def third(self) -> Host:
        (host,) = set(self.hosts) - {self.home, self.standby}
        return host

    def goes_on_without(self, lost: Host, seconds: float = 60) -> Host:
        return self.swarm.until(lambda: self.home is not lost and self.home, seconds)

    def is_protected(self) -> bool:
        if self.swarm.world.elected() is None:
            return False
        lost = [item for host in self.swarm.get("/shoal/host-failures") for item in host["Loses"]]
        return bool(lost) and all(item["Standby"] and item["Standby"]["IsAutomatic"] for item in lost)

    def lost_writes(self) -> list[Write]:
        present = {volume: set(self.home.volumes.rows[volume]) for volume in VOLUMES.values()}
        return [write for write in self.writes if write.row not in present[write.volume]]

    def untold_losses(self, texts: list[str]) -> list[Write]:
        """Return the lost writes that are in no period which one of these texts names."""
        found = re.findall(r"writes from (.*?) UTC to (.*?) UTC are lost", "\n".join(texts))
        periods = [(_seconds(first) - SKEW_SECONDS, _seconds(last) + SKEW_SECONDS) for first, last in found]
        return [each for each in self.lost_writes() if not any(a <= each.at_seconds <= b for a, b in periods)]

    def texts(self, cause: str) -> list[str]:
        return [each.text for each in self.swarm.findings() if each.cause == cause]

    def accept_findings(self) -> None:
        for command in {each.steps[-1].command for each in self.swarm.findings() if each.cause == "lost-writes"}:
            self.swarm.shoal(shlex.join(shlex.split(command)[1:]))

    def outdated_data(self) -> list[tuple[str, str]]:
        others = (host for host in self.hosts if host is not self.home)
        in_place = [(host.name, name) for host in others for name in VOLUMES.values() if name in host.volumes.rows]
        return in_place + [(host.name, name) for host in self.hosts for name, _ in host.volumes.pool.set_aside]


def _seconds(moment: str) -> float:
    return datetime.fromisoformat(f"{moment}Z").timestamp() - EPOCH_NS / SECOND_NS
