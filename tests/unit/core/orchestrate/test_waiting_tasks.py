"""A task that will never run doesn't stay pending, whatever has made it needless."""

import pytest

from shoal.model.base import replace
from shoal.model.specs import Placement, UpdateConfig
from shoal.model.states import TaskState
from tests.doubles.releasing import ReleasingSwarm, container, scaled, template
from tests.doubles.swarm import BAD_IMAGE, job_spec, service_spec

NOWHERE = template(placement=Placement(constraints=("node.id==none",)))
WAYS = {
    "a release that fails": (container(image=BAD_IMAGE),),
    "a release without a node, and the next": (NOWHERE, container(image="other")),
    "a release without a node, and back": (NOWHERE, None),
}


def waiting_in_vain(swarm: ReleasingSwarm, id_: str) -> list[str]:
    return [task.id for task in swarm.tasks(id_) if not task.is_wanted and task.status.state < TaskState.ASSIGNED]


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("spec", [service_spec(replicas=2), service_spec(replicas=None), job_spec(1)])
@pytest.mark.parametrize("way", WAYS)
def test_after_releases(way: str, spec, order: str) -> None:
    swarm, config = ReleasingSwarm(2), UpdateConfig(parallelism=1, failure_action="rollback", order=order)
    if spec.name != "job":
        spec = replace(spec, update_config=config, rollback_config=replace(config, failure_action="pause"))
    id_ = swarm.launch(spec)
    for change in WAYS[way]:
        swarm.go_back(id_) if change is None else swarm.send(id_, change)
        swarm.pass_seconds(30)
        assert waiting_in_vain(swarm, id_) == []


def test_after_scaling_down() -> None:
    swarm = ReleasingSwarm(2)
    id_ = swarm.launch(NOWHERE(service_spec(replicas=3)))
    swarm.send(id_, scaled(1))
    swarm.pass_seconds(1)
    assert [task.status.state for task in swarm.tasks(id_)] == [TaskState.PENDING]
