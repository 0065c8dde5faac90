"""A failed deployment leaves a new service alone once that may have written data."""

from shoal.core.deployments.undoing import _may_have_changed_data
from shoal.model.deployments import ServiceChange
from tests.unit.volumes.swarm import DataSwarm, spec_of


def test_a_new_service_may_have_changed_data_from_its_start():
    swarm = DataSwarm()
    service = swarm.service(swarm.create(spec_of("db", "data")))
    assert not _may_have_changed_data(swarm.view, service, ServiceChange(before=None))
    swarm.settle()
    assert _may_have_changed_data(swarm.view, service, ServiceChange(before=None))
    assert not _may_have_changed_data(swarm.view, service, ServiceChange(before=service.spec))
