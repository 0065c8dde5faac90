"""The faults of hosts. Each is drawn as a line for the shell, which causes it, lets it last, and ends it."""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.system.chaos.stage import Stage

# A certificate is valid from an hour before the clock of whoever signed it, so clocks that differ by more part a swarm.
# A jump goes beyond that; what is left afterwards does not.
JUMPS_SECONDS = (-86400, -7200, -1500, -60, 60, 1500, 7200, 86400)
JUMPS_LEFT_SECONDS = (-1500, 0, 0, 1500)
ROTATIONS = (
    "rotate_token {0} worker",
    "rotate_token {0} manager",
    "on {0} docker swarm update --autolock; learn_keys; on {0} docker swarm unlock-key --rotate",
    "on {0} docker swarm update --autolock=false && on {0} docker swarm update --autolock",
    "on {0} docker swarm ca --rotate --detach",
    "on {0} shoal swarm update --rotate-network-keys",
)
KINDS = ("kill", "crash", "freeze", "part", "link", "disk", "clock", "keys", "sick", "etcd")


class Faults:
    """Draws faults; with `only`, those of one kind."""

    def __init__(self, stage: Stage, chance: random.Random, only: str = "") -> None:
        self._stage = stage
        self._chance = chance
        # one that is listed twice is drawn twice as often
        kinds: dict[str, list[Callable[[str], str]]] = {
            "kill": [self.kill_daemon, self.kill_leader, self.cut_power, self.cut_power],
            "crash": [self.crash_tasks, self.crash_tasks],
            "freeze": [self.freeze],
            "part": [self.partition, self.partition],
            "link": [self.blips, self.break_pair],
            "disk": [self.fill_disk, self.forbid_writes],
            "clock": [self.jump_clock, self.jump_clock],
            "keys": [self.rotate_key, self.rotate_key],
            "sick": [
                self.pause,
                self.slow_disks,
                self.stall_disk,
                self.fail_disk,
                self.lose_unflushed,
                self.leak_memory,
            ],
        }
        if stage.setup.etcd_members:
            kinds["etcd"] = [self.kill_etcd, self.kill_etcd, self.freeze_etcd, self.kill_leader]
        elif stage.setup.managers >= 3:
            kinds["disk"].append(self.lose_log)
        self._faults = kinds[only] if only else [fault for faults in kinds.values() for fault in faults]

    def draw(self) -> tuple[str, str]:
        """Return a fault's name and line."""
        fault = self._chance.choice(self._faults)
        return fault.__name__, fault(self._chance.choice(self._stage.nodes))

    def _hold(self, most_seconds: float) -> str:
        # most faults are short, and some outlast the swarm's timeouts
        return f"sleep {0.3 + most_seconds * self._chance.random() ** 2:.1f}"

    def _at_times(self, line: str) -> str:
        return f"{line}; " if self._chance.random() < 0.35 else ""

    def kill_daemon(self, node: str) -> str:
        return f"shoal lab kill --daemon {node}; {self._hold(6)}; start {node}"

    def kill_leader(self, _: str) -> str:
        return f"node=$(leader); {self.kill_daemon('$node')}"

    def cut_power(self, node: str) -> str:
        return f"shoal lab kill {node}; {self._hold(10)}; boot {node}"

    def crash_tasks(self, _: str) -> str:
        name = self._chance.choice(["shop_app", "shop_proxy", "shop_db"])
        return f"crash {name}"

    def freeze(self, node: str) -> str:
        return f"shoal lab freeze {node}; {self._hold(20)}; shoal lab thaw {node}"

    def partition(self, node: str) -> str:
        others = [f"--from {other}" for other in self._stage.nodes if other != node]
        flags = self._chance.sample(others, self._chance.randint(1, len(others)))
        flags += self._chance.choice([[], [], ["--one-way in"], ["--one-way out"]])
        return f"shoal lab partition {' '.join(flags)} {node}; {self._hold(12)}; shoal lab heal"

    def blips(self, node: str) -> str:
        blip = f"shoal lab link {node} all --blip {self._chance.uniform(1, 8):.1f}; {self._hold(6)}"
        return "; ".join([blip] * self._chance.randint(1, 3))

    def break_pair(self, node: str) -> str:
        """It lasts long enough for a host to count as lost."""
        other = self._chance.choice([other for other in self._stage.nodes if other != node])
        fault = self._chance.choice(["--loss 100", "--loss 100 --one-way", "--loss 100 --only udp", "--mtu 1400"])
        return f"shoal lab link {node} {other} {fault}; sleep {self._chance.uniform(5, 30):.1f}; shoal lab heal"

    def fill_disk(self, node: str) -> str:
        meanwhile = self._at_times(self.kill_daemon(node))
        return f"fill_disk {node}; {self._hold(8)}; {meanwhile}free_disk {node}; start {node}"

    def forbid_writes(self, node: str) -> str:
        """Every write of the daemon to a file fails, whatever it has in reserve."""
        return f"limit_files {node} 1; {self._hold(5)}; limit_files {node} unlimited; start {node}"

    def pause(self, node: str) -> str:
        return f"shoal lab pause {node} {self._chance.uniform(1, 12):.1f}"

    def slow_disks(self, _: str) -> str:
        """Slow disks only show in an election, so the leader pauses too."""
        nodes = self._chance.sample(self._stage.managers, self._chance.randint(1, len(self._stage.managers)))
        each = f"for node in {' '.join(nodes)}; do shoal lab disk $node"
        slow = f"{each} slow --delay {self._chance.uniform(0.2, 2):.1f}; done"
        return f"first=$(leader); {slow}; shoal lab pause $first 2.5; {self._hold(15)}; {each} healthy; done"

    def stall_disk(self, node: str) -> str:
        return f"shoal lab disk {node} stalled; {self._hold(20)}; shoal lab disk {node} healthy"

    def fail_disk(self, node: str) -> str:
        return f"shoal lab disk {node} read-only; {self._hold(10)}; shoal lab kill {node}; boot {node}"

    def lose_unflushed(self, node: str) -> str:
        """One host loses its power and its page cache, or all of them do."""
        nodes = " ".join(self._chance.choice([[node], [node], self._stage.nodes]))
        each = f"for node in {nodes}; do"
        return f"{each} shoal lab kill --unflushed $node; done; {self._hold(5)}; {each} boot $node; done"

    def leak_memory(self, node: str) -> str:
        return f"leak_memory {node}"

    def lose_log(self, _: str) -> str:
        """A manager comes back without its log: only while all others have theirs, or it is lost for good."""
        node = self._chance.choice(self._stage.managers)
        lose = f'shoal lab kill {node}; rm -r "$HOSTS/{node}/data/swarm/raft"; {self._hold(5)}; boot {node}'
        return f"if all_managers_agree; then {lose}; fi"

    def jump_clock(self, node: str) -> str:
        jump, left = self._chance.choice(JUMPS_SECONDS), self._chance.choice(JUMPS_LEFT_SECONDS)
        meanwhile = self._at_times(self.kill_daemon(self._chance.choice(self._stage.nodes)))
        return f"set_clock {node} {jump}; {self._hold(10)}; {meanwhile}set_clock {node} {left}"

    def rotate_key(self, node: str) -> str:
        """A key is changed while a daemon is killed, often the one that was asked for the change."""
        manager = self._chance.choice(self._stage.managers)
        change = self._chance.choice(ROTATIONS).format(manager)
        kill = self.kill_daemon(self._chance.choice([node, manager]))
        return f"({self._hold(0.4)}; {change}; learn_keys) & {self._hold(0.4)}; {kill}; wait $!"

    def _some_etcd_members(self) -> str:
        size = self._stage.setup.etcd_members
        return " ".join(map(str, self._chance.sample(range(size), self._chance.randint(1, size))))

    def kill_etcd(self, node: str) -> str:
        members, meanwhile = self._some_etcd_members(), self._at_times(self.kill_daemon(node))
        return f"etcd_members kill {members}; {meanwhile}{self._hold(6)}; etcd_members start {members}; {self._hold(4)}"

    def freeze_etcd(self, _: str) -> str:
        members = self._some_etcd_members()
        return f"etcd_members freeze {members}; {self._hold(8)}; etcd_members thaw {members}; {self._hold(4)}"
