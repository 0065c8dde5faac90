"""The faults that `run.py` draws: each happens to a node of a lab, and is taken back by itself or by `heal`."""

from __future__ import annotations

import contextlib
import random
import resource
import shutil
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable

from shoal.errors import ShoalError
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.chaos.hosts import Clocks, SmallDisks
from tests.system.chaos.keys import Keys, ask
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.etcd.server import Member

# one byte: every write to a file fails
MAX_FILE_BYTES = 1
# A certificate is valid from an hour before the clock of whoever signed it, so clocks that differ by more part a swarm.
# What is drawn goes beyond that; what is left at the end of a round does not.
JUMPS_SECONDS = (-86400, -7200, -1500, -60, 60, 1500, 7200, 86400)
JUMPS_LEFT_SECONDS = (-1500, 0, 0, 1500)
ROTATIONS = ("worker token", "manager token", "unlock key", "unlock key", "root", "network keys", "autolock")


class Chaos:
    """Draws faults on a lab and takes them back.

    Args:
        lab: where.
        seed: of the draw.
        only: the one kind of faults that is drawn, a key of `kinds`; all kinds if it is empty.
        disks, clocks: of the lab's nodes.
        say: is told what happens.
        etcd: has the swarm's state; None: the managers do.
    """

    def __init__(
        self,
        lab: Lab,
        seed: int,
        only: str,
        disks: SmallDisks,
        clocks: Clocks,
        say: Callable[[str], None] = print,
        etcd: LabEtcd | None = None,
    ) -> None:
        self._lab = lab
        self._etcd = etcd
        self._disks = disks
        self._clocks = clocks
        self.keys = Keys(lab)
        self._chance = random.Random(f"chaos {seed}")
        self._began = time.monotonic()
        self._say_line = say
        self.done: Counter[str] = Counter()
        kinds = self.kinds()
        self._faults = kinds[only] if only else [fault for faults in kinds.values() for fault in faults]
        if self._rotate in self._faults:
            self.keys.turn_autolock(True)

    def kinds(self) -> dict[str, list[Callable[[], None]]]:
        """Return the faults by kind; one that is there twice is drawn twice as often."""
        etcd = {"etcd": [self._kill_etcd, self._kill_etcd, self._freeze_etcd, self._leader]} if self._etcd else {}
        return {
            **etcd,
            "kill": [self._kill, self._kill, self._leader, self._power],
            "freeze": [self._freeze],
            "part": [self._part, self._part],
            "disk": [self._fill, self._fill, self._limit, self._lose_disk],
            "clock": [self._jump, self._jump, self._jump, self._kill],
            "keys": [self._rotate],
        }

    def say(self, text: str) -> None:
        self._say_line(f"{time.monotonic() - self._began:7.1f} {text}")

    def one(self) -> None:
        """One fault, to its end or with what `heal` takes back."""
        fault = self._chance.choice(self._faults)
        self.done[fault.__name__.strip("_")] += 1
        fault()

    def _node(self) -> LabNode:
        return self._chance.choice(self._lab.nodes)

    def _hold(self, most: float) -> None:
        time.sleep(self._chance.uniform(0.3, most))

    def start(self, node: LabNode) -> None:
        """As systemd and an administrator do: started again, and unlocked. A full disk may end a daemon at once."""
        self._disks.attach(node)
        with contextlib.suppress(ShoalError):
            node.start()
            self.keys.unlock(node)

    def _kill(self, node: LabNode | None = None) -> None:
        node = node or self._node()
        if node.state == "running":
            self.say(f"kill -9 {node.name}")
            self.done["kills"] += 1
            node.kill_daemon()
            self._hold(6.0)
        self.start(node)

    def _leader(self) -> None:
        for node in self._lab.nodes:
            with contextlib.suppress(ShoalError, KeyError, TypeError):
                for row in ask(node, "/nodes"):
                    if row.get("ManagerStatus", {}).get("Leader"):
                        self._kill(self._lab.node(row["Description"]["Hostname"]))
                        return

    def _power(self) -> None:
        node = self._node()
        self.say(f"{node.name} loses its power")
        self.done["kills"] += 1
        node.kill()
        self._hold(10.0)
        self.start(node)

    def _freeze(self) -> None:
        node = self._node()
        if node.state == "running":
            self.say(f"{node.name} is stopped")
            node.freeze()
            self._hold(20.0)
            node.thaw()
            self.say(f"{node.name} goes on")

    def _part(self) -> None:
        node = self._node()
        others = [each.name for each in self._lab.nodes if each.name != node.name]
        way = self._chance.choice([None, None, "in", "out"])
        chosen = self._chance.sample(others, self._chance.randint(1, len(others)))
        self.say(f"{node.name} is parted from {chosen} ({way or 'both ways'})")
        self._lab.partition(node.name, one_way=way, others=chosen)
        self._hold(12.0)
        self._lab.heal(node.name)

    def _fill(self) -> None:
        """Something fills the disk, and takes whatever becomes free; at times the daemon is killed meanwhile."""
        node = self._node()
        if not self._disks.are_attached(node):
            return
        self.say(f"the disk of {node.name} is full")
        kills = self._chance.random() < 0.4
        with self._disks.filled(node):
            self._hold(8.0)
            if kills:
                self._kill(node)
                self._hold(4.0)
        self.say(f"the disk of {node.name} has room")
        self._hold(2.0)
        self.start(node)

    def _limit(self) -> None:
        """Every write of the daemon to a file fails, whatever it has in reserve."""
        node = self._node()
        if node.state != "running":
            return
        self.say(f"{node.name} may not write to files")
        daemon = node.pid
        kept = resource.prlimit(daemon, resource.RLIMIT_FSIZE)
        resource.prlimit(daemon, resource.RLIMIT_FSIZE, (MAX_FILE_BYTES, kept[1]))
        self._hold(5.0)
        with contextlib.suppress(ProcessLookupError, PermissionError):
            resource.prlimit(daemon, resource.RLIMIT_FSIZE, kept)
        self._hold(2.0)
        self.start(node)

    def _lose_disk(self) -> None:
        """A manager comes back without its log: only where all others have theirs, or it is lost for good."""
        managers = [node for node in self._lab.nodes if node.role == "manager"]
        if not all(self._knows_all(node, len(managers)) for node in managers):
            return
        node = self._chance.choice(managers)
        self.say(f"{node.name} loses its power and its log")
        node.kill()
        self._disks.attach(node)
        shutil.rmtree(node.data_root / "swarm" / "raft")
        self._hold(5.0)
        self.start(node)

    def _knows_all(self, node: LabNode, managers: int) -> bool:
        try:
            rows = ask(node, "/nodes")
        except (ShoalError, OSError):
            return False
        reachable = [row for row in rows if row.get("ManagerStatus", {}).get("Reachability") == "reachable"]
        return len(reachable) == managers

    def _jump(self) -> None:
        node = self._node()
        seconds = self._chance.choice(JUMPS_SECONDS)
        self.say(f"the clock of {node.name} is {seconds:+} s off")
        self._clocks.put_off(node, seconds)
        self._hold(10.0)

    def _rotate(self) -> None:
        """A key is changed while a daemon is killed, often the one that was asked for the change."""
        node, what, pause = self._node(), self._chance.choice(ROTATIONS), self._chance.uniform(0.0, 0.4)
        through = self._chance.choice([each for each in self._lab.nodes if each.role == "manager"])
        self.say(f"{through.name} changes: {what}")
        change = threading.Thread(target=self.keys.rotate, args=(what, through))
        change.start()
        time.sleep(pause)
        self._kill(self._chance.choice([node, through]))
        change.join()
        self.done[f"{what} changed"] = self.keys.changes[what]

    def _some_etcd_members(self) -> list[Member]:
        assert self._etcd is not None, "these faults are only drawn with an etcd"
        members = self._etcd.members
        return self._chance.sample(members, self._chance.randint(1, len(members)))

    def _kill_etcd(self) -> None:
        members = self._some_etcd_members()
        self.say(f"kill -9 of etcd: {[member.name for member in members]}")
        for member in members:
            member.kill()
        # at times a manager dies while it can't reach the state
        if self._chance.random() < 0.3:
            self._kill()
        self._hold(6.0)
        for member in members:
            member.start()
        self._hold(4.0)

    def _freeze_etcd(self) -> None:
        members = self._some_etcd_members()
        self.say(f"etcd is stopped: {[member.name for member in members]}")
        for member in members:
            member.send(signal.SIGSTOP)
        self._hold(8.0)
        for member in members:
            member.send(signal.SIGCONT)
        self._hold(4.0)

    def heal(self) -> None:
        """Take everything back: from now on all must come right by itself, with clocks that still differ a little."""
        self.say("all is healed")
        self._lab.heal()
        for node in self._lab.nodes:
            if self._jump in self._faults:
                self._clocks.put_off(node, self._chance.choice(JUMPS_LEFT_SECONDS))
            if node.state == "frozen":
                node.thaw()
            self.start(node)
