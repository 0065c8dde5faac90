"""What `docker service inspect` shows for settings that were left out."""

import pytest

from shoal.core.services.insert_defaults import insert_defaults
from shoal.lib.units import SECOND_NS
from shoal.model.containers.spec import ContainerSpec, DNSConfig
from shoal.model.specs import Placement, ResourceRequirements, Resources, RestartPolicy, ServiceSpec, TaskSpec


@pytest.mark.parametrize("policy", [None, RestartPolicy(condition="any", max_attempts=0)])
def test_dockers_defaults_fill_the_gaps(policy):
    spec = ServiceSpec(task_template=TaskSpec(container_spec=ContainerSpec(), restart_policy=policy))
    assert insert_defaults(spec).task_template == TaskSpec(
        container_spec=ContainerSpec(stop_grace_period=10 * SECOND_NS, dns_config=DNSConfig()),
        resources=ResourceRequirements(),
        restart_policy=RestartPolicy(condition="any", delay=5 * SECOND_NS, max_attempts=0),
        placement=Placement(),
    )


def test_given_settings_stay_even_if_they_are_zero():
    task = TaskSpec(
        container_spec=ContainerSpec(stop_grace_period=0, dns_config=DNSConfig(search=("lan",))),
        resources=ResourceRequirements(reservations=Resources(memory_bytes=1)),
        restart_policy=RestartPolicy(condition="none", delay=0),
        placement=Placement(constraints=("node.role==worker",)),
    )
    assert insert_defaults(ServiceSpec(task_template=task)).task_template == task
