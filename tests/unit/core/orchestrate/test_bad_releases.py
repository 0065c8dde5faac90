"""A bad release doesn't spread, and costs no task that it needn't."""

from __future__ import annotations

import pytest

from shoal.model.base import replace
from shoal.model.specs import UpdateConfig
from tests.doubles.releasing import ReleasingSwarm, scaled
from tests.doubles.swarm import service_spec
from tests.unit.core.orchestrate.test_awaited_ports import reached_by, release, site
from tests.unit.core.orchestrate.test_update_rules import MAX_MEMORY_SHARE_OF_NODE


@pytest.mark.parametrize("replicas", [4, None])
@pytest.mark.parametrize(("failing_slots", "state"), [(1, "completed"), (2, "paused")])
def test_the_failure_ratio_counts_slots_however_often_they_restart(replicas, failing_slots, state):
    labels = {"shoal.update.progress-deadline": "60s"}
    swarm, id_ = site(replicas, nodes=4, labels=labels, order="stop-first", max_failure_ratio=0.3)
    release(swarm, id_, "new", 0)
    for _ in range(45):
        for task in swarm.running(id_):
            if swarm.image_of(task) == "new" and (task.slot or int(task.node_id[1])) <= failing_slots:
                swarm.finish(task)
        swarm.pass_seconds(2)
    assert swarm.update_state(id_) == state


def test_without_room_the_old_task_stays_until_there_is_some():
    swarm, id_ = site(1, nodes=1, template={"resources": MAX_MEMORY_SHARE_OF_NODE})
    release(swarm, id_, "new", 60)
    assert swarm.images(id_) == ["old"]
    message = swarm.service(id_).update_status.message
    assert "slot 1 keeps its old task" in message
    assert "insufficient resources" in message
    swarm.add_node("n2", 2)
    swarm.pass_seconds(60)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("completed", ["new"])


@pytest.mark.parametrize(
    ("order", "state", "image"), [("start-first", "paused", "old"), ("stop-first", "completed", "new")]
)
def test_an_update_on_a_full_network_loses_its_address_to_no_other_task(order, state, image):
    swarm = ReleasingSwarm(1, subnet="10.0.0.0/29")
    other = swarm.launch(reached_by("81:80", service_spec("other")))
    id_ = swarm.launch(replace(reached_by("80:80", service_spec(image="old")), update_config=UpdateConfig(order=order)))
    swarm.send(other, scaled(5))
    swarm.pass_seconds(10)
    release(swarm, id_, "new")
    assert (swarm.update_state(id_), swarm.images(id_)) == (state, [image])
