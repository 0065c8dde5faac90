"""A bad release doesn't spread, and costs no task that it needn't."""

from __future__ import annotations

import pytest

from tests.unit.core.orchestrate.test_awaited_ports import release, site


@pytest.mark.parametrize("replicas", [4, None])
@pytest.mark.parametrize(("failing_slots", "state"), [(1, "completed"), (2, "paused")])
def test_the_failure_ratio_counts_slots_however_often_they_restart(replicas, failing_slots, state):
    swarm, id_ = site(replicas, nodes=4, order="stop-first", max_failure_ratio=0.3)
    release(swarm, id_, "new", 0)
    for _ in range(350):
        for task in swarm.running(id_):
            if swarm.image_of(task) == "new" and (task.slot or int(task.node_id[1])) <= failing_slots:
                swarm.finish(task)
        swarm.pass_seconds(2)
    assert swarm.update_state(id_) == state
