"""What can be done in the middle of an upgrade, and what becomes of a deployment that Shoal 0.8 has half written."""

import pytest

from shoal.client.connection import Client, RemoteError
from shoal.core.deployments.history import change_from, history_of
from shoal.core.migrations.table import PROGRESS, PROGRESS_KEY
from shoal.language.predecessor import PREDECESSOR
from shoal.language.stack_labels import DEPLOYMENT_HEADER
from shoal.manager.migrations import migrate_at_election
from shoal.model.actions import PatchNode
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS, DeploymentState
from tests.sim.decisions.project import answers, deploy, outcomes, releases_of, service, site


def test_stacks_are_deployed_and_rolled_back_in_the_middle_of_an_upgrade(swarm):
    deploy(swarm, web=site(1))
    node = swarm.store.view.node(swarm.hosts["h4"].node_id)
    swarm.apply(PatchNode(id=node.id, description=replace(node.description, shoal_version=f"{PREDECESSOR}.0")))
    deploy(swarm, web=site(2))
    assert answers(swarm) == [2]
    swarm.shoal("rollback")
    assert answers(swarm) == [1]


def test_no_client_passes_its_write_off_as_a_checked_deployment(swarm):
    spec = {"TaskTemplate": {"ContainerSpec": {"Image": "a"}}}
    with pytest.raises(RemoteError, match="only the leader may mark a write as checked"):
        Client().post("/services/create", spec, headers={DEPLOYMENT_HEADER: "checked-1"})
    assert swarm.get("/services") == []


@pytest.mark.parametrize("undoes_failure", [True, False])
def test_half_a_deployment_of_the_earlier_command_is_undone_or_reported(swarm, undoes_failure):
    deploy(swarm, web=site(1), worker=service(1))
    view, now_ns = swarm.store.view, swarm.store.clock.now_ns()
    changes = {name: change_from(view, name, now_ns) for name in ("shop_web", "shop_worker")}
    state = DeploymentState(phase_since_ns=now_ns, undoes_failure=undoes_failure, watched=tuple(changes))
    state = replace(state, worked_before=state.watched)
    deploy(swarm, web=site(2), worker=service(1))
    begun = replace(history_of(swarm.store.view, "shop")[-1], is_finished=False, changes=changes, state=state)
    swarm.apply(DEPLOYMENTS.put(swarm.store.view, begun.key, begun), PROGRESS.remove(swarm.store.view, PROGRESS_KEY))
    assert swarm.world.run(migrate_at_election(swarm.store))
    swarm.until(lambda: outcomes(swarm) == ["live", "undone" if undoes_failure else "failed"])
    if not undoes_failure:
        swarm.until(lambda: "half changed" in swarm.shoal("status", fails=None))
        swarm.shoal("rollback --accept-losses")
    assert (answers(swarm), releases_of(swarm, "worker")) == ([1], [1])
