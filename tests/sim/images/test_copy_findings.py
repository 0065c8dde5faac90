"""Two hosts have each image that a stack needs, and the status says if they don't."""

from shoal.core.status.host_failures import host_failures
from tests.sim.images.conftest import API


def test_two_hosts_have_each_image_and_no_more(shop, swarm):
    shop.release()
    swarm.pass_seconds(30)
    assert [len(shop.holders(text)) for text in ("web 1", "api 1")] == [2, 2]
    assert not [finding for finding in swarm.findings() if finding.cause == "single-copy"]


def test_a_single_holder_is_a_risk_until_another_host_has_room(shop, swarm):
    first, *others = shop.hosts
    for host in others:
        swarm.shoal(f"node update --availability pause {host.name}")
        host.is_full = True
    shop.release()
    risk = swarm.until(lambda: [text for text in shop.risks() if "shop_web" in text])[0]
    assert f"only node {first.name} has the image shop-web of shop_web" in risk
    assert "couldn't take it (its disk has only" in risk

    swarm.promote(*(host.name for host in others[:2]))
    swarm.shoal(f"node update --availability active {others[0].name}")
    failures = host_failures(swarm.store.view, swarm.store.clock.now_ns())
    stops = next(failure.stops for failure in failures if failure.node.id == first.node_id)
    assert stops["shop_web"] == "no other node has its image"
    assert "unless its registry delivers it" in stops["shop_api"]

    others[-1].is_full = False
    swarm.change_leader()
    swarm.until(lambda: not shop.risks())
    assert shop.holders("web 1") == shop.holders("api 1") == [first, others[-1]]


def test_a_pulled_image_outside_a_stack_is_not_copied(shop, swarm):
    shop.registry.push(API, "other")
    swarm.shoal(f"service create -d --no-resolve-image --name other {API}@{shop.registry.tags[API]}")
    shop.await_image("other", "other")
    swarm.pass_seconds(30)
    assert len(shop.holders("other")) == 1


def test_the_history_names_a_release_that_a_full_disk_has_cost(shop, swarm):
    for _ in range(3):
        shop.release()
    for host in shop.hosts:
        host.prune()
    assert "can't start" not in swarm.shoal("stack history")
    swarm.shoal("service update --no-resolve-image --force shop_web")
    for host in shop.hosts:
        for container in [each for each in host.engine.list() if each.id not in host.engine.runs]:
            swarm.world.run(host.engine.remove(container.id))
        host.is_full = True
        host.prune()
    assert swarm.shoal("stack history").count("shop_web can't start: no node has its image any more") == 1
    assert "shop_web: no node has its image any more" in swarm.shoal("rollback --to 1", fails=True)
    swarm.shoal("rollback")
    shop.await_image("shop_web", "web 2")
