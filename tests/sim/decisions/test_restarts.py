"""A daemon that is upgraded may stay away for as long as its grant is renewed."""

from shoal.client.connection import Client


def test_a_task_is_replaced_only_after_the_last_grant(swarm):
    host = swarm.start("web")
    Client().post(f"/shoal/nodes/{host.name}/prepare-restart")
    host.terminate()
    swarm.pass_seconds(100)
    Client().post(f"/shoal/nodes/{host.name}/grant-restart")
    swarm.pass_seconds(100)
    assert swarm.places("web") == [host]
    swarm.pass_seconds(60)
    assert len(swarm.places("web")) == 2


def test_a_grant_does_not_hide_a_power_cut(swarm):
    host = swarm.start("web")
    Client().post(f"/shoal/nodes/{host.name}/prepare-restart")
    host.power_off()
    swarm.pass_seconds(30)
    assert swarm.places("web")
