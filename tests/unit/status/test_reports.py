"""What nodes report about hosts, paths, ports and requests."""

from __future__ import annotations

import re

import pytest

from shoal.core.routes.request_counts import count_requests
from shoal.core.status.doctor.problems import closed_ports, host_problems, path_problems, used_published_ports
from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.reports import NODE_PROBLEMS, plan_report, report_findings
from shoal.core.status.requests import next_streaks, plan_failing_routes, stored_streaks
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.monitoring import Problem, RouteCount
from shoal.model.objects import Task, TaskStatus
from shoal.model.routes import RouteTraffic
from shoal.model.specs import (
    EndpointSpec,
    PortConfig,
)
from shoal.model.states import NodeState
from shoal.model.status.diagnosis import CheckResult, PathFacts, PeerFacts
from tests.doubles.releasing import forced
from tests.doubles.swarm import service_spec
from tests.unit.status.watched import WatchedSwarm, site
from tests.unit.volumes.swarm import spec_of


def blocked(number: int) -> Problem:
    (problem,) = path_problems(PathFacts(peers=(PeerFacts(node_number=number, address="10.1.1.1"),)))
    return problem


def test_a_blocked_path_is_one_finding_and_is_not_repaired_by_a_node_going_down() -> None:
    swarm = WatchedSwarm(site())
    assert not plan_report(swarm.view, "n1", [blocked(2)], [], swarm.now_ns), "one lost probe is nothing"
    swarm.report("n1", blocked(2))
    swarm.report("n2", blocked(1))
    assert swarm.watch(100) == ["path n1,n2 raised"]
    assert re.search("4789.*affects web", swarm.shown())
    assert not plan_report(swarm.view, "n1", [blocked(2)], [], swarm.now_ns), "only changes are written"
    swarm.set_state("n2", NodeState.DOWN)
    swarm.report("n1")
    swarm.report("n3", blocked(2))
    assert swarm.watch(100) == ["node n2 raised"]
    swarm.set_state("n2", NodeState.READY)
    swarm.report("n1")
    swarm.report("n2")
    assert swarm.watch(100) == ["node n2 resolved", "path n1,n2 resolved"]


def test_a_firewall_is_a_failure_and_a_clock_is_a_risk() -> None:
    swarm = WatchedSwarm()
    peer = PeerFacts(node_number=2, address="a", answers=True, carries_whole=True, skew_ms=9000)
    firewall = CheckResult(check="firewall", level="problem", text="drops", remedy="open it")
    swarm.report("n1", *host_problems([firewall]), *path_problems(PathFacts(peers=(peer,))))
    assert swarm.shown() == "firewall on n1: drops"
    assert "9.0 s ahead" in swarm.shown("risk")


def test_what_cannot_be_seen_is_unknown() -> None:
    swarm = WatchedSwarm()
    swarm.set_state("n2", NodeState.UNKNOWN)
    swarm.report("n3", Problem(kind="unchecked"))
    assert [each.subject for each in swarm.findings("unknown")] == ["n2", "n3"]
    assert swarm.watch(400) == ["unchecked n3 raised"]


@pytest.mark.parametrize("spec", [site(), service_spec()])
def test_a_task_that_does_not_listen_until_it_is_replaced(spec) -> None:
    swarm = WatchedSwarm(spec)
    (task,) = swarm.running("s-web")
    swarm.report(task.node_id, closed_ports(task.id, [80]))
    assert swarm.watch(300) == ["route web raised"]
    assert "of service web: 1 of its tasks accepts no connections on port 80" in swarm.shown()
    swarm.send("s-web", forced)
    assert swarm.watch(100) == ["route web resolved"]


def test_a_route_fails_before_any_report_if_its_task_has_opened_no_port() -> None:
    swarm = WatchedSwarm(site())
    for ports in ((), (80,)):
        (task,) = swarm.running("s-web")
        swarm.apply(Replace(object=replace(task, status=replace(task.status, listening_ports=ports))))
        assert ("accepts no connections" in swarm.shown()) is (not ports)
        assert swarm.watch(70) == []


def test_a_published_port_that_was_never_used_is_not_missed() -> None:
    ports = (PortConfig(target_port=80), PortConfig(target_port=443))
    task = Task(id="t", service_id="s", spec_version=1, status=TaskStatus(listening_ports=(80, 9000)))
    assert used_published_ports(task, replace(service_spec(), endpoint_spec=EndpointSpec(ports=ports))) == {80}


def test_a_route_without_tasks_and_one_that_is_taken() -> None:
    swarm = WatchedSwarm(site(replicas=0), site("other"))
    assert swarm.watch(100) == ["route web raised"]
    assert "service web had this route first" in swarm.shown("risk")


class Visited(WatchedSwarm):
    def __init__(self) -> None:
        super().__init__(site(), spec_of())
        self.streaks = {}

    def visit(self, rounds: int, *by_node: tuple[int, int]) -> list[str]:
        counts = [
            RouteCount(service_id="s-web", address="shop.test", answered=good, failed=bad) for good, bad in by_node
        ]
        told = []
        for _ in range(rounds):
            self.streaks = next_streaks(self.view, self.streaks, counts, self.now_ns)
            self.apply(*plan_failing_routes(self.view, self.streaks, self.now_ns))
            told += self.watch(15)
        return told


def test_a_route_fails_until_requests_succeed_whoever_leads() -> None:
    swarm = Visited()
    assert swarm.visit(10, (200, 0), (0, 5)) == []
    assert swarm.visit(2, (1, 9)) == []
    assert "most requests" in swarm.shown()
    assert swarm.visit(3, (1, 9)) == ["route web raised"]
    swarm.streaks = stored_streaks(swarm.view, swarm.now_ns)
    assert swarm.visit(30) == [], "that nobody asks repairs nothing"
    assert swarm.visit(6, (1, 0)) == ["route web resolved"]


def test_a_few_errors_and_those_during_a_move_of_the_database_alarm_nobody() -> None:
    swarm = Visited()
    assert swarm.visit(1, (0, 1)) + swarm.visit(9) + swarm.visit(1, (0, 1)) + swarm.visit(1, (1, 0)) == []
    swarm.stop(move := swarm.begin("n3"))
    assert swarm.visit(10, (0, 9)) == []
    swarm.complete(move)
    swarm.tidy(move)
    assert swarm.visit(1, (0, 9)) + swarm.visit(20) == []
    assert not swarm.shown()


def test_a_release_is_judged_afresh() -> None:
    swarm = Visited()
    swarm.visit(6, (0, 9))
    swarm.send("s-web", forced)
    assert swarm.visit(8) == ["route web resolved"]


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        ({"requests": 15, "responses": {"2xx": 11, "5xx": 4}, "task_responses": 15}, (1, 4)),
        ({"requests": 3, "responses": {"5xx": 3}, "task_responses": 0}, (0, 3)),
        ({"requests": 15, "in_progress": 5}, (0, 5)),
        ({"requests": 15, "in_progress": 5, "task_responses": 15}, (5, 0)),
        ({"requests": 15, "in_progress": 5, "websockets": 5}, (0, 0)),
    ],
    ids=["errors", "a new process", "hanging", "streams", "websockets"],
)
def test_counting_requests(now, expected) -> None:
    before = RouteTraffic(
        address="a", service_id="s", service_name="", requests=10, responses={"2xx": 10}, task_responses=10
    )
    after = replace(before, **now)
    count, stall = count_requests(before, after)
    if stall is not None:
        assert (count.failed, count_requests(after, after, stall, 59)[0].failed) == (0, 0), "it may be a long poll"
        count, _ = count_requests(after, after, stall, 60)
    assert (count.answered, count.failed) == expected


@pytest.mark.parametrize(
    ("problem", "may_pass", "services"),
    [
        (blocked(2), True, ()),
        (Problem(kind="host", about="disk"), True, ()),
        (Problem(kind="memory", about="service/web"), False, ("web",)),
        (Problem(kind="memory", about="node"), False, ()),
    ],
)
def test_a_problem_is_undecided_while_its_node_is_silent_and_leaves_no_record(problem, may_pass, services) -> None:
    swarm = WatchedSwarm(replace(site(), labels={}))
    swarm.report("n1", problem)
    for state in (NodeState.UNKNOWN, NodeState.READY):
        swarm.set_state("n1", state)
        (found,) = (each for each in report_findings(swarm.view, waits_of(swarm.view), 0) if each.kind == problem.kind)
        assert (found.may_pass, found.services, found.is_undecided) == (may_pass, services, state != NodeState.READY)
    is_written = bool(plan_report(swarm.view, "n1", [replace(problem, text="other")], [], swarm.now_ns))
    assert is_written == (problem.kind == "memory"), "only another kill is news"
    swarm.report("n1")
    assert NODE_PROBLEMS.get(swarm.view, "n1") is None


def test_a_scanner_s_requests_neither_fail_nor_prove_health() -> None:
    traffic = RouteTraffic(
        address="a",
        service_id="s",
        service_name="web",
        requests=13,
        responses={"5xx": 13},
        task_responses=13,
        odd_requests=12,
    )
    count, _ = count_requests(None, traffic)
    assert (count.answered, count.failed) == (0, 1)
