"""The name of a service doesn't say to which stack its data belongs."""

import pytest

from shoal.core.data.volumes.stack_removal import stack_volumes
from shoal.model.containers.volume import Volume
from tests.sim.decisions.project import DATA, deploy, service
from tests.sim.decisions.shared_storage import EXTERNAL
from tests.sim.decisions.shared_storage import deploy as deploy_with_volume


@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.parametrize("is_moved", [True, False])
def test_a_volume_stays_if_a_stack_with_a_longer_name_has_written_to_it(swarm, is_shared, is_moved):
    deploy(swarm, x_web=service(1, **DATA))
    if is_shared:
        deploy_with_volume(swarm, "deploy shop_x", volume=EXTERNAL, db=service(1, image="other", **DATA))
    if is_moved:
        swarm.shoal(f"node drain --wait {swarm.places('shop_x_web')[0].name}")
        swarm.until(lambda: swarm.places("shop_x_web"))
    swarm.shoal("stack rm shop shop_x" if is_shared else "stack rm shop")
    volume = Volume(name="shop_data", labels={"com.docker.stack.namespace": "shop"})
    found = {host.node_id: [volume] for host in swarm.hosts.values()}
    assert {bool(each.kept_because) for each in stack_volumes(swarm.store.view, "shop", found)} == {is_shared}
