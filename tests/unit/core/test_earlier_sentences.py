"""Facts decide whatever the texts say, and nodes that pass on only the texts come to the same facts."""

from __future__ import annotations

import pytest

from shoal.agent.runner import exit_text
from shoal.cli.services.progress import indefinite_wait_reason, promotion_awaited
from shoal.core.cluster.shutdown import connected_status, shutdown_stage
from shoal.core.earlier_sentences import (
    parse_blamed_task,
    parse_closed_ports,
    parse_scaling_trigger,
    parse_task_cause,
    says_started_empty,
    steps_in,
)
from shoal.core.routes.findings import CertificateStatus, certificate_finding
from shoal.core.routes.labels import ACME
from shoal.core.status.doctor.problems import closed_ports
from shoal.core.tasks.data_texts import data_notice, loss_notice
from shoal.core.tasks.listening import waiting_message
from shoal.core.tasks.status_causes import awaits_port, exit_cause
from shoal.model.actions import Create, PatchNode, PatchTask
from shoal.model.base import replace
from shoal.model.containers.container import ExitStatus
from shoal.model.objects import ContainerStatus, Node, Task, TaskStatus
from shoal.model.rollouts import BlamedTask
from shoal.model.states import ShutdownStage, TaskCause
from tests.doubles.consensus import make_store
from tests.unit.store.test_store import run, service


@pytest.mark.parametrize(
    ("details", "is_unhealthy", "cause"),
    [
        ({"code": 1}, False, TaskCause.EXIT_CODE),
        ({"code": 1}, True, ""),
        ({"code": None}, False, ""),
        ({"code": 137, "oom_killed": True}, True, TaskCause.OUT_OF_MEMORY),
        ({"code": 137, "oom_killed": True, "was_below_limit": True}, False, TaskCause.KILLED_BELOW_LIMIT),
    ],
)
def test_the_text_of_an_exit_has_its_cause(details, is_unhealthy, cause) -> None:
    ended = ExitStatus(finished_at_ns=0, **details)
    container = ContainerStatus(container_id="c", exit_code=ended.code or -1)
    assert exit_cause(ended, is_unhealthy) == cause
    assert parse_task_cause(TaskStatus(err=exit_text(ended, is_unhealthy), container=container)) == cause


def test_a_task_awaits_a_port_by_its_cause_or_else_by_its_message() -> None:
    assert awaits_port(TaskStatus(message="reworded", cause=TaskCause.LISTENS_ELSEWHERE))
    assert awaits_port(TaskStatus(message=waiting_message([80])))
    assert not awaits_port(TaskStatus(message=waiting_message([80]), cause="of-a-later-version"))


@pytest.mark.parametrize("stage", ShutdownStage)
@pytest.mark.parametrize("change", [{"message": "reworded"}, {"cause": ""}])
def test_either_the_cause_or_the_message_gives_the_stage_of_a_shutdown(stage, change) -> None:
    assert shutdown_stage(Node(id="n1", status=replace(connected_status(stage, ""), **change))) == stage


def test_the_task_that_a_rollout_has_named() -> None:
    reason = "update paused because 1 of 2 slots run no new task; t2: its node is down"
    assert parse_blamed_task(reason, ["t1", "t2"]) == BlamedTask(id="t2", text="its node is down")
    assert parse_blamed_task(reason, ["t1"]) is None


def test_ports_triggers_and_notices_without_their_facts() -> None:
    problem = closed_ports("t1", [443, 80])
    assert parse_closed_ports(problem.text) == problem.ports == (80, 443)
    assert parse_scaling_trigger("1 to 2: the range is 2-4") == "the range is 2-4"
    assert says_started_empty(data_notice("data", None, "n1"))
    assert says_started_empty(loss_notice("data", None, "n1"))
    assert not says_started_empty("goes on with the volume data that node n1 has")


@pytest.mark.parametrize("details", [{}, {"is_by_dns": True}, {"is_postponed": True}])
def test_the_steps_for_a_certificate_are_those_of_its_remedy(details) -> None:
    result = certificate_finding(CertificateStatus(host="a.test", source=ACME, error="no", **details), 0)
    assert result.advice == steps_in(result.remedy)


def test_the_client_goes_by_the_facts() -> None:
    status = {"State": "pending", "Err": "reworded", "Wait": {"Kind": "data-node", "Subject": "data"}}
    assert indefinite_wait_reason([{"DesiredState": "running", "Status": status}]) == "reworded"
    assert promotion_awaited({"UpdateStatus": {"State": "paused", "Message": "reworded", "AwaitsPromotion": True}})


def test_a_cause_alone_changes_no_version_since_earlier_managers_see_no_change() -> None:
    store = make_store()
    stopped = connected_status(ShutdownStage.STOPPED, "")
    run(store, Create(object=Node(id="n1", status=replace(stopped, cause=""))), Create(object=service("s1", "web")))
    run(store, Create(object=Task(id="t1", service_id="s1", spec_version=1)))
    before = store.view.node("n1").meta, store.view.task("t1").meta
    run(store, PatchNode(id="n1", status=stopped), PatchTask(id="t1", status=TaskStatus(cause=TaskCause.EXIT_CODE)))
    assert (store.view.node("n1").meta, store.view.task("t1").meta) == before
