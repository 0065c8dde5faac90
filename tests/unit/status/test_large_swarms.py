"""When many nodes fail, the work of the leader grows with the swarm and no faster."""

from types import SimpleNamespace
from unittest import mock

import pytest

from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.paths.reports import PATH_REPORTS, failing_paths
from shoal.core.status.survey import survey
from shoal.manager.sessions.network_feed import NetworkFeed
from shoal.model.actions import Create
from shoal.model.objects import Network
from shoal.model.specs import NetworkAttachmentConfig, NetworkSpec
from shoal.model.states import NodeState
from shoal.model.status.paths import MeasuredPath, PathReport, PathState
from shoal.store.feed import ChangeBatch
from shoal.store.view import View
from tests.doubles.swarm import PureSwarm, service_spec
from tests.unit.cli.stacks.test_large_stacks import calls_of


@pytest.mark.parametrize("kind", ["replicated", "global"])
def test_eight_times_the_failed_nodes_take_eight_times_the_calls(kind):
    def calls(node_count):
        swarm = PureSwarm(node_count)
        swarm.create(service_spec("web", None if kind == "global" else node_count))
        swarm.settle()
        for node in list(swarm.view.nodes())[::2]:
            swarm.set_state(node.id, NodeState.DOWN)
        swarm.pass_seconds(1)
        assert [each.kind for each in survey(swarm.view, swarm.now_ns)].count("node") == node_count // 2
        return calls_of(survey, swarm.view, swarm.now_ns)

    assert calls(160) < 9 * calls(20)


def test_the_scheduler_does_not_read_all_tasks_for_each_stranded_one():
    def reads(replicas):
        swarm = PureSwarm(2)
        swarm.create(service_spec("web", replicas))
        swarm.settle()
        swarm.set_state("n1", NodeState.DOWN)
        swarm.pass_seconds(1)
        with mock.patch.object(View, "tasks_of_service", autospec=True, side_effect=View.tasks_of_service) as read:
            swarm.plan("scheduler")
        return read.call_count

    assert 0 < reads(4) == reads(40)


def test_a_broken_path_does_not_make_the_leader_examine_the_tasks_of_all_other_nodes():
    def calls(node_count):
        swarm = PureSwarm(node_count)
        for name in ("web", "api"):
            swarm.create(service_spec(name, 2 * node_count))
        swarm.settle()
        broken = MeasuredPath(node_number=swarm.node("n2").number, state=PathState.BROKEN)
        swarm.apply(PATH_REPORTS.put(swarm.view, "n1", PathReport(paths=(broken,))))
        assert failing_paths(swarm.view)
        return calls_of(CutOffs, swarm.view)

    assert calls(80) < 2 * calls(10)


def on_both_ends(service_count):
    """Return a swarm whose services have one replica each on one network, at the two ends of a link."""
    swarm = PureSwarm(2)
    spec = NetworkSpec(name="back", driver="overlay")
    network = Network(id="back", spec=spec, subnets=("10.1.0.0/16",), gateways=("10.1.0.1",))
    swarm.apply(Create(object=network))
    for number in range(service_count):
        swarm.create(service_spec(f"s{number}", networks=(NetworkAttachmentConfig(target="back"),)))
    swarm.settle()
    return swarm


def report_broken(swarm, start, end):
    broken = MeasuredPath(node_number=swarm.node(end).number, state=PathState.BROKEN)
    swarm.apply(PATH_REPORTS.put(swarm.view, start, PathReport(paths=(broken,))))


def test_eight_times_the_services_behind_a_broken_path_take_eight_times_the_calls():
    def calls(service_count):
        swarm = on_both_ends(service_count)
        report_broken(swarm, "n1", "n2")
        assert len(CutOffs(swarm.view).of_tasks) == service_count
        found = [calls_of(CutOffs, swarm.view), calls_of(survey, swarm.view, swarm.now_ns)]
        services = list(swarm.view.services())
        for service in services:
            swarm.scale(service.id, 2)
        swarm.decide(["orchestrator"])
        swarm.decide(["allocator"])
        found.append(calls_of(swarm.plan, "scheduler"))
        for service in services:
            swarm.scale(service.id, 1)
        return [*found, calls_of(swarm.plan, "orchestrator")]

    for few, many in zip(calls(10), calls(80), strict=True):
        assert many < 9 * few


@pytest.mark.parametrize("reporter", ["the dead node", "its peer"])
def test_the_reports_around_a_dead_node_cost_other_changes_nothing(reporter):
    def calls(has_report):
        swarm = on_both_ends(4)
        swarm.set_state("n1", NodeState.DOWN)
        if has_report:
            report_broken(swarm, *(("n1", "n2") if reporter == "the dead node" else ("n2", "n1")))
        feed = NetworkFeed(mock.Mock(view=swarm.view, consensus=SimpleNamespace(applied_index=1)))
        feed.update(ChangeBatch(changes=(), gap=True))
        return calls_of(feed.update, ChangeBatch(changes=()))

    assert calls(True) == calls(False)
