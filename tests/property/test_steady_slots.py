"""Leaving the steady slots out changes no plan."""

from __future__ import annotations

from itertools import count
from unittest.mock import patch

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from shoal.core.orchestrate import replicated
from shoal.core.orchestrate.steady import steady_slots
from shoal.model.base import replace
from shoal.model.specs import RestartPolicy
from shoal.model.states import NodeState
from tests.doubles.swarm import PureSwarm, service_spec
from tests.property.test_convergence import disturb, disturbances, update_configs


def compared_plan(service, tasks, nodes, revision_of, now_ns, new_id, *more, plan=replicated.plan, **named):
    def result():
        return vars(plan(service, tasks, nodes, revision_of, now_ns, map(str, count()).__next__, *more, **named))

    with patch.object(replicated, "steady_slots", lambda *_: set()):
        complete = result()
    assert result() == complete
    return plan(service, tasks, nodes, revision_of, now_ns, new_id, *more, **named)


@settings(suppress_health_check=[HealthCheck.too_slow])
@given(
    config=st.one_of(st.none(), update_configs),
    policy=st.sampled_from([None, RestartPolicy(condition="none"), RestartPolicy(delay=0, max_attempts=1)]),
    steps=st.lists(st.tuples(disturbances, st.sampled_from([0, 1, 2, 12])), max_size=15),
)
def test_plans_are_the_same(config, policy, steps):
    swarm = PureSwarm(3)
    id_ = swarm.create(replace(service_spec("web", 4, restart_policy=policy), update_config=config))
    swarm.settle()
    with patch.object(replicated, "plan", compared_plan):
        for (kind, argument), rounds in steps:
            disturb(swarm, id_, kind, argument)
            disturb(swarm, id_, "rounds", rounds)


def test_after_a_release_and_scaling_a_failed_node_concerns_only_its_own_slots():
    swarm = PureSwarm(3)
    id_ = swarm.create(service_spec("web", 6))
    swarm.settle()
    swarm.set_image(id_, "next")
    swarm.settle()
    swarm.scale(id_, 9)
    swarm.settle()
    swarm.set_state("n1", NodeState.DOWN)
    found = steady_slots(swarm.service(id_), swarm.tasks(id_), swarm.tables.nodes.rows, swarm.view.revision_of, ())
    assert found == {task.slot for task in swarm.wanted(id_) if task.node_id != "n1"}
    assert len(found) == 6
