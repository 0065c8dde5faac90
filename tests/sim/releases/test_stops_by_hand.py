"""A stop by hand lasts until the next deployment. It is no part of the release to which a rollback returns."""

import pytest

from tests.sim.decisions.project import DATA, answers, deploy, releases_of, service, site


def database(image):
    return service(1, image=image, restart="always", **DATA)


def with_replicas(release, count):
    return service(release, restart="always", deploy={"replicas": count})


@pytest.mark.parametrize("release", [1, 2], ids=["alone", "with a new site"])
def test_a_rollback_after_an_upgrade_by_a_dump_keeps_the_database_running(swarm, release):
    deploy(swarm, web=site(1), db=database("postgres:15"))
    swarm.shoal("service scale shop_web=0 shop_db=0")
    swarm.shoal("service update --detach --no-resolve-image --image postgres:17 shop_db")
    deploy(swarm, web=site(release), db=database("postgres:17"))
    assert "shop_db: it gets back a hotfix" in swarm.shoal("rollback")
    assert (answers(swarm), releases_of(swarm, "db")) == ([1], [1])
    assert "postgres:17" in swarm.shoal("service ls")
    deploy(swarm, web=site(3), db=database("postgres:17"))


@pytest.mark.parametrize("stop", ["stop shop_worker", "service scale shop_worker=0"])
@pytest.mark.parametrize("name", ["worker", "renamed"])
def test_a_stopped_service_returns_with_the_replicas_of_its_release(swarm, stop, name):
    deploy(swarm, web=site(1), worker=with_replicas(1, 2))
    swarm.shoal(stop)
    deploy(swarm, web=site(1), **{name: with_replicas(2, 3)})
    assert "hotfix" not in swarm.shoal("rollback")
    assert releases_of(swarm, "worker") == [1, 1]
    assert "stopped-replicas" not in swarm.shoal("service inspect shop_worker")


def test_a_service_that_its_release_had_switched_off_is_off_again(swarm):
    deploy(swarm, web=site(1), worker=with_replicas(1, 0))
    swarm.shoal("service update --detach --label-add note=1 shop_worker")
    deploy(swarm, "--accept-losses", web=site(1), worker=with_replicas(2, 1))
    swarm.shoal("rollback")
    swarm.pass_seconds(15)
    assert releases_of(swarm, "worker") == []


def test_a_stop_that_the_files_have_adopted_is_part_of_their_release(swarm):
    deploy(swarm, web=site(1), worker=with_replicas(1, 2))
    swarm.shoal("service scale shop_worker=0")
    deploy(swarm, web=site(2), worker=with_replicas(1, 0))
    deploy(swarm, web=site(3), worker=with_replicas(3, 1))
    swarm.shoal("rollback")
    swarm.pass_seconds(15)
    assert releases_of(swarm, "worker") == []


def test_an_automatic_undo_leaves_the_service_stopped(swarm):
    deploy(swarm, web=site(1), worker=with_replicas(1, 1))
    swarm.shoal("stop shop_worker")
    deploy(swarm, fails=True, web=site(2, "crash:0.3"), worker=with_replicas(2, 1))
    swarm.pass_seconds(15)
    assert releases_of(swarm, "worker") == []
