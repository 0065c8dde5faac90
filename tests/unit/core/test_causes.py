"""Facts travel beside their texts."""

from __future__ import annotations

import pytest

from shoal.cli.services.progress import indefinite_wait_reason, promotion_awaited
from shoal.core.cluster.shutdown import connected_status, shutdown_stage
from shoal.core.tasks.status_causes import exit_cause
from shoal.model.actions import Create, PatchNode, PatchTask
from shoal.model.base import replace
from shoal.model.containers.container import ExitStatus
from shoal.model.objects import Node, Task, TaskStatus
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
def test_an_exit_has_its_cause(details, is_unhealthy, cause) -> None:
    ended = ExitStatus(finished_at_ns=0, **details)
    assert exit_cause(ended, is_unhealthy) == cause


@pytest.mark.parametrize("stage", ShutdownStage)
def test_the_cause_gives_the_stage_of_a_shutdown(stage) -> None:
    assert shutdown_stage(Node(id="n1", status=replace(connected_status(stage, ""), message="reworded"))) == stage


def test_the_client_goes_by_the_facts() -> None:
    status = {"State": "pending", "Err": "reworded", "Wait": {"Kind": "data-node", "Subject": "data"}}
    assert indefinite_wait_reason([{"DesiredState": "running", "Status": status}]) == "reworded"
    assert promotion_awaited({"UpdateStatus": {"State": "paused", "Message": "reworded", "AwaitsPromotion": True}})


def test_a_cause_alone_changes_no_version_so_that_old_logs_replay_alike() -> None:
    store = make_store()
    stopped = connected_status(ShutdownStage.STOPPED, "")
    run(store, Create(object=Node(id="n1", status=replace(stopped, cause=""))), Create(object=service("s1", "web")))
    run(store, Create(object=Task(id="t1", service_id="s1", spec_version=1)))
    before = store.view.node("n1").meta, store.view.task("t1").meta
    run(store, PatchNode(id="n1", status=stopped), PatchTask(id="t1", status=TaskStatus(cause=TaskCause.EXIT_CODE)))
    assert (store.view.node("n1").meta, store.view.task("t1").meta) == before
