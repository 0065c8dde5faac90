"""No empty local volume takes the place of one on shared storage, even while no node reports that one."""

import pytest

from shoal.model.containers.volume import Volume, VolumeRequest
from shoal.model.objects import Plugin
from shoal.model.volumes.records import UNREPORTED_VOLUMES
from tests.sim.decisions.shared_storage import EXTERNAL, database, define_on, deploy, writers

MOUNT = "type=volume,src=shop_data,dst=/data"


@pytest.mark.parametrize("name", ["h2", "h4"])
@pytest.mark.parametrize("way", ["deploy", "update"])
def test_the_first_task_goes_to_a_node_with_the_plugin(swarm, monkeypatch, name, way):
    with_plugin = swarm.hosts[name]
    for host in list(swarm.hosts.values())[1:]:
        driver = "disk" if host is with_plugin else "local"
        host.described["plugins"] = (Plugin(type="Volume", name=driver),)
        swarm.reboot(host)

    async def find_volumes(_manager, node_id, _patterns):
        return (Volume(name="shop_data", driver="disk"),) if node_id == with_plugin.node_id else ()

    monkeypatch.setattr("tests.sim.swarm.api._Manager._find_volumes", find_volumes)
    swarm.change_leader()
    swarm.pass_seconds(10)
    if way == "deploy":
        deploy(swarm, volume=EXTERNAL, db=database())
    else:
        deploy(swarm, db=database(volumes=[]))
        swarm.shoal(f"service update --mount-add {MOUNT} shop_db")
    assert writers(swarm) == [with_plugin]


@pytest.mark.parametrize("way_out", ["definition", "local volume", "new stack"])
def test_a_task_waits_after_the_only_node_with_the_definition_is_removed(swarm, way_out):
    only, other = swarm.hosts["h3"], swarm.hosts["h4"]
    define_on(swarm, only)
    deploy(swarm, volume=EXTERNAL, db=database())
    only.power_off()
    swarm.shoal("node rm --force h3")
    swarm.shoal("service update --detach --force shop_db")
    swarm.pass_seconds(60)
    assert not writers(swarm)
    assert "from shared storage" in swarm.shoal("status", fails=True)
    if way_out == "new stack":
        swarm.shoal("stack rm shop")
        deploy(swarm, volume={}, db=database())
        assert not UNREPORTED_VOLUMES.all(swarm.store.view)
        return
    if way_out == "definition":
        define_on(swarm, other)
    else:
        swarm.world.run(other.engine.volumes.create(VolumeRequest(name="shop_data")))
    assert swarm.until(lambda: writers(swarm)) == [other]


def test_an_external_volume_is_refused_while_nobody_can_say_whose_it_is(swarm):
    only = swarm.hosts["h2"]
    only.described["plugins"] = (Plugin(type="Volume", name="disk"),)
    swarm.reboot(only)
    swarm.pass_seconds(10)
    only.power_off()
    swarm.pass_seconds(30)
    assert "may be a plugin's" in swarm.shoal(f"service create -d --name db --mount {MOUNT} busybox", fails=True)
    assert not writers(swarm)
    deploy(swarm, volume={}, db=database())
