"""The order of the log decides what a tag means, and a tag never falls back to an older image."""

import json
from pathlib import Path

import pytest

from shoal.core.images.tags import TAGS, find_images
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Create
from tests.sim.cluster.light.leadership import node_of
from tests.sim.images.hosts import digest_of


def meaning(swarm):
    return [image.digest for image in find_images(swarm.store.view, "app")]


def create(swarm, name="web", **expected):
    return swarm.shoal(f"service create -d --no-resolve-image --name {name} app", **expected)


@pytest.fixture
def two_builds(shop):
    """The older one is on a host whose clock is ahead."""
    older, newer = shop.hosts[1:3]
    older.clock_error_ns = 3600 * SECOND_NS
    older.build("app", "old")
    newer.build("app", "new")
    return older, newer


def test_clocks_and_new_leaders_decide_nothing(two_builds, swarm):
    swarm.change_leader()
    swarm.pass_seconds(5)
    assert meaning(swarm) == [digest_of("new")]
    two_builds[1].clock_error_ns = -3600 * SECOND_NS
    two_builds[1].build("app", "newest")
    assert meaning(swarm) == [digest_of("newest")]


def test_a_tag_outlives_its_node(two_builds, shop, swarm):
    create(swarm)
    swarm.until(lambda: len(shop.holders("new")) >= 2)
    two_builds[1].power_off()
    swarm.shoal(f"node rm --force {two_builds[1].name}")
    create(swarm, "second")
    shop.await_image("second", "new")


@pytest.mark.parametrize("loss", ["prune", "removal"])
def test_a_lost_tag_is_refused_until_somebody_sets_it_again(two_builds, shop, swarm, loss):
    older, newer = two_builds
    newer.prune() if loss == "prune" else newer.end_tag("app")
    assert "no node has the newest image app:latest any more" in create(swarm, fails=True)
    older.build("app", "old")
    create(swarm)
    shop.await_image("web", "old")


def test_a_restart_keeps_its_image_if_the_tag_is_lost(shop, swarm):
    shop.hosts[1].build("app", "old")
    shop.hosts[2].build("app", "running")
    create(swarm)
    shop.await_image("web", "running")
    shop.hosts[3].build("app", "new")
    shop.hosts[3].prune()
    assert "web keeps its image" in swarm.shoal("service update --no-resolve-image --force web")
    shop.await_image("web", "running")


def test_a_pull_gives_the_tag_to_its_registry(two_builds, shop, swarm):
    shop.hosts[0].end_tag("app", by_pull=True)
    assert not meaning(swarm)
    create(swarm)


def test_a_record_goes_with_its_last_image(two_builds, swarm):
    for host in two_builds:
        host.prune()
    assert not TAGS.all(swarm.store.view)


def test_a_disk_that_has_gone_back_in_time_sets_no_tag(two_builds, shop, swarm):
    host = shop.hosts[3]
    host.build("app", "before the snapshot")
    snapshot = {digest: type(image)(**vars(image)) for digest, image in host.images.stored.items()}
    host.build("app", "after the snapshot")
    two_builds[1].build("app", "newest")
    host.images.stored = snapshot
    swarm.reboot(host)
    swarm.pass_seconds(5)
    assert meaning(swarm) == [digest_of("newest")]


def test_a_joining_node_only_adds_unknown_names(two_builds, swarm):
    host = swarm.world.add_host()
    host._report = lambda: None
    host.build("app", "brought along")
    host.build("other", "other")
    node = node_of(host)
    swarm.apply(Create(object=type(node)(id=node.id, number=node.number, spec=node.spec)))
    host.boot()
    swarm.until(lambda: find_images(swarm.store.view, "other"))
    assert meaning(swarm) == [digest_of("new")]


def test_a_deployment_without_a_build_never_brings_back_an_undone_one(shop, swarm):
    shop.release()
    shop.release()
    swarm.shoal("rollback")
    for variable in "12":
        shop.write(A=variable)
        assert "the last build of shop-web:latest was undone" in swarm.shoal("deploy --build=false")
        shop.await_image("shop_web", "web 1")
    swarm.shoal("stack build")
    swarm.shoal("deploy --build=false")
    shop.await_image("shop_web", "web 2")


def test_a_new_service_does_not_get_an_undone_build(shop, swarm):
    shop.release()
    shop.release()
    swarm.shoal("rollback")
    project = json.loads(Path("compose.yaml").read_text())
    project["services"]["worker"] = {"image": "shop-web", "restart": "always"}
    Path("compose.yaml").write_text(json.dumps(project))
    said = swarm.shoal("deploy --build=false")
    shop.await_image("shop_worker", "web 1")
    assert "shop_api gets the very image that was undone" in said
    assert "very image" not in swarm.shoal("deploy --build=false")
