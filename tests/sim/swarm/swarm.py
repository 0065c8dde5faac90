"""What a test can do with the simulated swarm. The package's description has an example."""

from __future__ import annotations

import contextlib
import io
import random
import shlex
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
import structlog

from shoal.ca.root import create_root
from shoal.cli.main import main
from shoal.client.connection import Client
from shoal.manager.status.findings import survey_store
from shoal.model.actions import Action, Create, Replace
from shoal.model.base import replace
from shoal.model.objects import Task
from shoal.model.status.finding import Finding
from shoal.store.store import Store
from tests.sim.cluster.engine import slot_of
from tests.sim.cluster.light.leadership import node_of
from tests.sim.swarm.api import Api
from tests.sim.swarm.host import Host
from tests.sim.swarm.paths import Paths
from tests.sim.swarm.world import World
from tests.standby_switch import with_switch
from tests.waiting import last_look

HOSTS, WAIT_SECONDS = 4, 420
ROWS = [1, 2, 3]
DATA = "--mount src=data,dst=/data"


class Swarm:
    """`journal`: the starts and ends of containers. `webhooks`: what has been notified."""

    def __init__(self, world: World) -> None:
        self.world, self.journal, self.webhooks = world, world.witness.lines, world.webhooks
        self._command_began_at = world.loop.now

    # -- commands

    def shoal(self, line: str, content: str = "", *, fails: bool | None = False) -> str:
        """Run a command that has to succeed, or with `fails` to fail (None: either), and return all that it prints."""
        print(f"{self.world.loop.now:.0f} s: shoal {line}")
        self._command_began_at = self.world.loop.now
        given = io.TextIOWrapper(io.BytesIO(content.encode()), encoding="utf-8")
        screen = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
        try:
            with (
                mock.patch.multiple("sys", stdin=given, stdout=screen, stderr=screen),
                pytest.raises(SystemExit) as end,
            ):
                main(shlex.split(line))
        finally:
            printed = screen.buffer.getvalue().decode()
            print(printed, end="")
        assert fails in (None, bool(end.value.code)), f"shoal {line} has ended with {end.value.code}:\n{printed}"
        return printed

    def deploy(self, stack: str, compose_file: str, flags: str = "--wait", *, fails: bool = False) -> str:
        Path("compose.yaml").write_text(compose_file)
        return self.shoal(f"stack deploy --resolve-image never {flags} {stack}", fails=fails)

    def get(self, path: str) -> Any:
        """Ask the API."""
        return Client().get(path)

    def post(self, path: str, **query: Any) -> Any:
        return Client().post(path, query=query)

    # -- time

    def pass_seconds(self, seconds: float) -> None:
        self.world.pass_seconds(seconds)

    def sleep_in_command(self, seconds: float) -> None:
        """Stands in for `time.sleep`. A command that waits for minutes polls ever more rarely, which saves CPU time."""
        waited_seconds = self.world.loop.now - self._command_began_at
        self.pass_seconds(max(seconds, waited_seconds / 25))

    def until(self, look: Callable[[], Any], seconds: float = WAIT_SECONDS) -> Any:
        """Let time pass until `look` returns something true, and return that."""
        began_at = self.world.loop.now
        while (waited_seconds := self.world.loop.now - began_at) < seconds:
            if found := look():
                return found
            self.pass_seconds(waited_seconds / 20)
        errors = [task.status.err for task in self.world.judge.store.view.find(Task) if task.is_wanted]
        reasons = [*(each.text for each in self.findings()), *filter(None, errors)]
        return last_look(look, f"not in {seconds} simulated seconds; Shoal says {reasons}")

    # -- services

    def create(self, name: str, flags: str = "") -> None:
        self.shoal(f"service create -d --no-resolve-image --name {name} {flags} busybox")

    def places(self, name: str) -> list[Host]:
        """Return the hosts on which the containers of a service really run."""
        hosts = self.hosts.values()
        return [host for host in hosts for run in host.engine.runs.values() if slot_of(run).startswith(f"{name}.")]

    def start(self, name: str, flags: str = "", replicas: int = 1) -> Host:
        """Run a service on workers, and return its first host."""
        self.create(name, f"--constraint node.id!=node1 --replicas {replicas} {flags}")
        self.until(lambda: len(self.places(name)) == replicas)
        self.pass_seconds(10)
        return self.places(name)[0]

    def start_unprotected(self, name: str, mount: str) -> None:
        """Run a service that gets its shared storage in an update, and so has no default protection."""
        self.start(name)
        self.shoal(f"service update {mount.replace('--mount', '--mount-add')} {name}")

    def database(self, flags: str = "", *, is_backed_up: bool = False) -> Host:
        self.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
        host = self.start("db", f"{DATA} {flags} {'--backup-repository backups' * is_backed_up}")
        host.volumes.rows["data"] = list(ROWS)
        if is_backed_up:
            self.shoal("volume backup data")
            self.has_rows()
            self.pass_seconds(5)
        return host

    def has_rows(self, name: str = "db") -> None:
        assert [host.volumes.rows.get("data") for host in self.until(lambda: self.places(name))] == [ROWS]

    # -- hosts

    @property
    def hosts(self) -> dict[str, Host]:
        return {host.name: host for host in self.world.hosts}

    def add_host(self) -> Host:
        host = self.world.add_host()
        self.apply(Create(object=node_of(host)))
        host.boot()
        self.pass_seconds(3)
        return host

    def switch_on(self, host: Host) -> None:
        """Start a host that is off, or a daemon that has ended."""
        host.power_on()
        host.boot()

    def reboot(self, host: Host) -> None:
        """Cut the power for a moment."""
        host.power_off()
        self.switch_on(host)

    def cut_off(self, host: Host) -> None:
        """Drop all packets to and from a host, which keeps running."""
        outgoing = {(host.address, other.address) for other in self.world.hosts if other is not host}
        incoming = {(target, source) for source, target in outgoing}
        self.world.network.set_cut(self.world.network.cut | outgoing | incoming)

    def watch_paths(self) -> None:
        """Let the hosts probe each other, as real ones do. Other tests are spared that work."""
        for host in self.world.hosts:
            host.paths = Paths(host, self.world)
            host.equipment.append(host.paths)
            host.kill()
            host.boot()
        self.pass_seconds(10)

    def blip(self, host: Host, seconds: float) -> None:
        before = self.world.network.cut
        self.cut_off(host)
        self.pass_seconds(seconds)
        self.world.network.set_cut(before)

    def break_pair(self, one: str, other: str) -> None:
        """Drop all packets between two hosts, which still reach the others."""
        self.world.network.set_cut(self.world.network.cut | self._directions(one, other))

    def delay(self, one: str, other: str, round_trip_seconds: float) -> None:
        """Set the shortest round trip between two hosts. A packet takes up to twice as long."""
        self.world.network.far |= dict.fromkeys(self._directions(one, other), round_trip_seconds / 2)

    def _directions(self, one: str, other: str) -> set[tuple[str, str]]:
        first, second = self.hosts[one].address, self.hosts[other].address
        return {(first, second), (second, first)}

    def heal(self) -> None:
        self.world.network.set_cut(set())

    # -- managers

    def promote(self, *names: str) -> None:
        self.shoal(f"node promote {' '.join(names)}")
        self.until(lambda: set(names) <= {host.name for host in self.world.leadership.members()})

    @property
    def leader(self) -> Host:
        term = self.world.elected()
        assert term is not None, "most managers are away"
        return term.host

    def change_leader(self) -> Host:
        """Let another manager lead, and return it. An only manager begins anew, with nothing but the store."""
        leadership, former = self.world.leadership, self.leader
        leadership.successor = next((host for host in leadership.reached_by(former) if host is not former), None)
        leadership.depose()
        return self.leader

    @property
    def store(self) -> Store:
        return self.leader.manager.store

    def apply(self, *actions: Action) -> None:
        """Write to the store what no command can."""
        self.world.run(self.store.update(lambda _view: actions))

    def findings(self) -> list[Finding]:
        store = (self.world.leadership.term or self.world.judge).store
        return [each for each in survey_store(store.view, store.clock.now_ns()) if not each.silenced_until_ns]

    def forgive(self, error: str) -> None:
        """Demand that a daemon has logged this exception, which then doesn't fail the test."""
        assert error in self.world.judge.broken.pop("no-unexpected-errors")


@contextlib.contextmanager
def running_swarm() -> Iterator[Swarm]:
    world = World()
    # for the jitter of backoffs
    random.seed(world.seed)
    # not into the output of a command that runs meanwhile
    log = sys.stdout
    world.judge.say = lambda text: print(f"{world.loop.now:.0f} s: {text}", file=log)
    world.judge.is_verbose = True
    logger = structlog.make_filtering_bound_logger("warning")
    structlog.configure(processors=[world.judge.note_log_line], wrapper_class=logger)
    try:
        for _ in range(HOSTS):
            world.add_host()
        world.leadership.found(managers=1, adjust=with_switch)
        swarm = Swarm(world)
        root = create_root(swarm.store.clock.now_ns())
        swarm.pass_seconds(0.5)
        swarm.apply(Replace(object=replace(swarm.store.view.cluster(), root_ca=root)))
        swarm.pass_seconds(3)
        with pytest.MonkeyPatch.context() as patches:
            world.fences.install(patches)
            patches.setattr(Client, "_send", Api(world).send)
            # how long git takes to exit must not decide how much simulated time passes
            patches.setattr("subprocess.time", SimpleNamespace(sleep=time.sleep))
            patches.setattr(time, "sleep", swarm.sleep_in_command)
            patches.setattr(time, "monotonic", world.loop.time)
            # its thread follows the real clock
            patches.setattr("shoal.cli.deployments.turn.RENEW_SECONDS", None)
            yield swarm
        assert not world.judge.broken, world.judge.broken
    finally:
        world.judge.is_verbose = False
        world.close()
        structlog.reset_defaults()
