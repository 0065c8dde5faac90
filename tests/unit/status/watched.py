"""A pure swarm in which schedules run, outcomes are recorded and notifications are made."""

from __future__ import annotations

from shoal.core.cluster.shutdown import connected_status
from shoal.core.status import silences
from shoal.core.status.jobs import plan_outcome
from shoal.core.status.notifications.ledger import UNSENT, plan_notifications
from shoal.core.status.reports import meaningful, plan_report
from shoal.manager.loops.cron import plan_runs
from shoal.manager.status.findings import survey_store
from shoal.model.actions import PatchNode, Replace
from shoal.model.base import replace
from shoal.model.monitoring import Problem
from shoal.model.objects import ManagerStatus
from shoal.model.specs import (
    ClusterSpec,
)
from shoal.model.states import NodeState, ShutdownStage
from shoal.model.status.finding import Finding
from shoal.model.status.kinds import KINDS
from tests.doubles.releasing import ReleasingSwarm, labelled
from tests.doubles.swarm import SECOND, service_spec
from tests.unit.volumes.swarm import DataSwarm


def site(name: str = "web", **more):
    return labelled(**{"shoal.https": "shop.test"})(service_spec(name, **more))


class WatchedSwarm(DataSwarm, ReleasingSwarm):
    def findings(self, severity: str = "failure") -> list[Finding]:
        found = survey_store(self.view, self.now_ns)
        assert all(each.since_ns and each.remedy and each.kind in KINDS for each in found if not each.is_undecided)
        return [each for each in found if each.severity == severity and not each.is_undecided]

    def shown(self, severity: str = "failure") -> str:
        return "\n".join(each.text for each in self.findings(severity))

    def watch(self, seconds: int) -> list[str]:
        """Let time pass, and return the messages that are sent meanwhile."""
        for _ in range(seconds // 5):
            for service in list(self.view.services()):
                self.apply(*plan_outcome(self.view, service.id))
                self.apply(*plan_runs(self.view, service.id, self.now_ns).actions)
            self.pass_seconds(5)
            self.apply(*plan_notifications(self.view, survey_store(self.view, self.now_ns), 60 * SECOND, self.now_ns))
        unsent = UNSENT.all(self.view)
        self.apply(*(UNSENT.remove(self.view, key) for key in unsent))
        return [f"{each.kind} {each.subject} {each.state}" for _, each in sorted(unsent.items())]

    def report(self, node_id: str, *problems: Problem) -> None:
        problems = meaningful(self.view, problems)
        self.apply(*plan_report(self.view, node_id, problems, problems, self.now_ns))

    def shut_down(self, node_id: str) -> None:
        self.silent.add(node_id)
        stopped = replace(connected_status(ShutdownStage.STOPPED, ""), state=NodeState.DOWN)
        self.apply(PatchNode(id=node_id, status=stopped))

    def promote(self, count: int) -> None:
        for number in range(1, count + 1):
            self.apply(PatchNode(id=f"n{number}", manager_status=ManagerStatus(raft_id=number, address="")))

    def label(self, labels: dict[str, str]) -> None:
        self.apply(Replace(object=replace(self.view.cluster(), spec=ClusterSpec(labels=labels))))

    def silence(self, kind: str, subject: str, seconds: int | None = None) -> None:
        found = survey_store(self.view, self.now_ns)
        self.apply(*silences.plan_silence(self.view, found, kind, subject, seconds and seconds * SECOND, self.now_ns))
