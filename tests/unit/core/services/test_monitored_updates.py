"""A deployment doesn't watch tasks again that its own update has watched."""

import pytest

from shoal.core.deployments.service_reports import Condition, ServiceReporter
from shoal.model.base import replace
from shoal.model.objects import UpdateStatus
from tests.doubles.swarm import PureSwarm, service_spec


@pytest.mark.parametrize("is_own", [False, True])
def test_young_tasks_only_pass_after_the_deployments_own_update(is_own):
    swarm = PureSwarm()
    id_ = swarm.create(service_spec("web"))
    swarm.settle()
    service = replace(swarm.service(id_), update_status=UpdateStatus(state="completed", started_at_ns=1))
    now_ns = swarm.running(id_)[0].running_since_ns
    reporter = ServiceReporter(swarm.view, service, 1 if is_own else 2, now_ns, is_awaited=False)
    assert (reporter.report(expects_rollback=False).condition == Condition.PASSED) == is_own
