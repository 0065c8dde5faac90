"""What is read from the stored deployments, and what goes with them."""

from __future__ import annotations

import pytest

from shoal.core.deployments import history
from shoal.core.deployments.findings import with_accepted_runs
from shoal.core.deployments.pruning import plan_pruning
from shoal.core.deployments.rollback_target import requested_target
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.deployments import (
    DEPLOYMENTS,
    DeploymentPhase,
    DeploymentState,
    StackDeployment,
)
from shoal.model.status.finding import FAILURE, RISK, Finding
from shoal.model.status.kinds import JOB
from tests.unit.volumes.swarm import DataSwarm, spec_of


def store(swarm, stack, number, **state):
    live = DeploymentState(phase=DeploymentPhase.LIVE, was_live=True, phase_since_ns=1)
    deployment = StackDeployment(
        stack=stack, number=number, at_ns=1, author="ann", changes={}, is_finished=True, state=replace(live, **state)
    )
    swarm.apply(DEPLOYMENTS.put(swarm.view, deployment.key, deployment))
    return deployment


def test_the_histories_of_all_stacks_are_in_the_order_of_their_numbers():
    swarm = DataSwarm()
    for stack, number in (("shop", 10), ("blog", 1), ("shop", 9)):
        store(swarm, stack, number)
    found = history.heads_by_stack(swarm.view)
    assert {stack: [head.number for head in heads] for stack, heads in found.items()} == {"shop": [9, 10], "blog": [1]}


def test_a_rollback_goes_past_all_deployments_that_have_changed_nothing():
    swarm = DataSwarm(replace(spec_of("shop_db"), labels={NAMESPACE_LABEL: "shop"}))
    store(swarm, "shop", 7)
    store(swarm, "shop", 8)
    target = requested_target(swarm.view, "shop", None)
    assert (target.number, target.changes) == (6, {})


def test_a_service_that_was_created_again_is_not_pruned():
    swarm = DataSwarm(spec_of())
    deployment = store(swarm, "shop", 1, to_prune={"db": "an-earlier-id"})
    assert plan_pruning(swarm.view, deployment, swarm.now_ns) == (deployment, [])


@pytest.mark.parametrize("has_run_again", [False, True])
def test_a_rollback_accepts_only_the_runs_before_it(has_run_again):
    swarm = DataSwarm(spec_of("migrate"))
    (task,) = swarm.wanted("s-migrate")
    store(swarm, "shop", 1, accepted_runs=("migrate",), phase_since_ns=task.meta.created_at_ns - has_run_again)
    failure = Finding(
        kind=JOB,
        subject="migrate",
        subject_id="s-migrate",
        since_ns=0,
        remedy="",
        severity=FAILURE,
        text="it has failed",
    )
    (finding,) = with_accepted_runs(swarm.view, [failure])
    assert finding.severity == (FAILURE if has_run_again else RISK)
