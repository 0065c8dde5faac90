"""A pure swarm with the service `db`, whose slot N runs on node nN."""

from __future__ import annotations

from shoal.core.members.quorum import ready_members
from shoal.core.status.survey import survey
from shoal.manager.loops.members import plan_members
from shoal.model.actions import PatchTask, Replace
from shoal.model.base import replace
from shoal.model.states import NodeState
from tests.unit.volumes.swarm import DataSwarm, spec_of

DB = "s-db"


class MemberSwarm(DataSwarm):
    def __init__(self, node_count=3, replicas=3, **labels):
        spec = spec_of("db", "db-{{.Task.Slot}}", replicas=replicas, labels={"quorum": "true", **labels})
        super().__init__(spec, node_count=node_count)

    def decide(self, *names):
        if actions := plan_members(self.view, DB, self.now_ns).actions:
            self.apply(*actions)
        return super().decide(*names) or bool(actions)

    def member(self, slot):
        return next(task for task in self.running(DB) if task.slot == slot)

    def report(self, slot, **status):
        task = self.member(slot)
        self.apply(PatchTask(id=task.id, status=replace(task.status, **status)))
        self.pass_seconds(1)

    def lose(self, node_id):
        self.silent.add(node_id)
        self.set_state(node_id, NodeState.DOWN)
        self.pass_seconds(1)

    def bring_back(self, node_id):
        self.silent.discard(node_id)
        self.set_state(node_id, NodeState.READY)
        self.pass_seconds(60)

    def add_host(self, node_id, hostname="", volumes=()):
        self.add_node(node_id, int(node_id[1:]))
        self.change_node(
            node_id, volumes=volumes, description=replace(self.node(node_id).description, hostname=hostname or node_id)
        )
        self.pass_seconds(30)

    def ready(self):
        return {slot: task.node_id for slot, task in ready_members(self.view, self.service(DB)).items()}

    def findings(self, kind):
        return [each.text for each in survey(self.view, self.now_ns) if each.kind == kind and not each.is_undecided]

    def label_swarm(self, labels):
        cluster = self.view.cluster()
        self.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=labels))))
