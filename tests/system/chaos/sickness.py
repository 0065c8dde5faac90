"""Trials of both shops on hosts that are sick, not dead. Each ends its own fault, and tells the witness what it saw."""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.system.chaos.stage import Stage
from tests.system.chaos.witness.evidence import Evidence, Survival, Symptom

CREATE = "docker service create --quiet --detach --no-resolve-image --init"
PORT = 8071
# a minute, and the time for two of the leader's checks
REPORT_SECONDS = 90
# the weight of a task that has hung doubles eight times
RECOVERY_SECONDS = 150


class Sickness:
    """`database`: the name of its service. `home`: the node of its only task, or of its primary."""

    def __init__(self, stage: Stage, evidence: Evidence, chance: random.Random, database: str, home: str) -> None:
        self._stage, self._evidence, self._chance = stage, evidence, chance
        self._database, self._home = database, home
        self._shell = stage.shell

    def pause_job(self) -> None:
        self._do(f"{CREATE} --name import --mode replicated-job busybox sleep 9999")
        before = self._do("within 60 running_tasks import")
        self._do(f"shoal lab pause {before.split()[0]} {self._chance.uniform(4, 9):.1f}")
        self._do("within 90 all_nodes_are_ready")
        self._evidence.paused_jobs.append(Survival(before, self._do("within 60 running_tasks import")))
        self._do("within 30 docker service rm import")

    def break_link(self) -> None:
        """The leader loses the host of an only task, whose client enters at a third host."""
        leader = self._do("leader")
        host, entrance = self._chance.sample([node for node in self._stage.nodes if node != leader], 2)
        self._do(f"{CREATE} --name only --constraint node.hostname=={host} -p {PORT}:80 busybox httpd -f -h /www")
        ask = f"ask_port {self._stage.nodes.index(entrance) + 1} {PORT}"
        self._do(f"within 60 {ask} && shoal lab partition --from {leader} {host}")
        self._evidence.reachable.append(self._shell.run(f"throughout 9 {ask}"))
        self._do("shoal lab heal && within 90 all_nodes_are_ready && within 30 docker service rm only")

    def leak_beside_database(self) -> None:
        kills = f"memory_kills {self._home} {self._database}"
        before = self._do(kills)
        self._do(f"leak_memory {self._home}")
        self._evidence.crowded_databases.append(Survival(before, self._do(kills)))
        self._ask_status(self._home, f"node {self._home} ran out of memory")

    def spoil_managers_disk(self) -> None:
        node, asked = self._chance.sample(self._stage.managers, 2)
        self._do(f"shoal lab disk {node} {self._chance.choice(['stalled', 'read-only'])}")
        self._ask_status(asked, f"node {node} (takes no writes|is down)")
        if not self._stage.setup.etcd_members:
            self._ask_status(asked, f"manager {node} can.t vote|node {node} is down")
        self._do(f"shoal lab disk {node} healthy && start {node}")

    def hang_replica(self) -> None:
        node = self._chance.choice(self._do("running_tasks shop_app").splitlines()).split()[0]
        self._do(f"on {node} docker pause $(on {node} docker ps -qf name=shop_app | sed -n 1p)")
        self._ask_status(node, "shop_app: requests to|shop_app runs [0-9]+ of")
        self._do(f"on {node} docker ps -qf name=shop_app -f status=paused | on {node} xargs -r docker unpause")
        self._do(f"within {RECOVERY_SECONDS} no_task_hangs")

    def _ask_status(self, node: str, pattern: str) -> None:
        manager = node if node in self._stage.managers else self._stage.managers[0]
        asked = self._shell.run(f"on {manager} await_status {REPORT_SECONDS} '{pattern}'")
        self._evidence.symptoms.append(Symptom(pattern, asked))

    def _do(self, line: str) -> str:
        command = self._shell.run(line)
        assert command.succeeded, str(command)
        return command.output


TRIALS: dict[str, Callable[[Sickness], None]] = {
    trial.__name__: trial
    for trial in (
        Sickness.pause_job,
        Sickness.break_link,
        Sickness.leak_beside_database,
        Sickness.spoil_managers_disk,
        Sickness.hang_replica,
    )
}
