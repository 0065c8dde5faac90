"""A lost host or disk is failed over without a person, never with two writers, and no lesser fault stops the site."""

import pytest

from shoal.core.data.standby import leases
from shoal.errors import Conflict
from tests.sim.cluster.light.pool import Pool
from tests.sim.standby.shop import FILE, Shop

TIED_WEB = FILE.replace('/uploads"]', '/uploads"], deploy: {placement: {constraints: [node.hostname == h3]}}')


@pytest.fixture
def shop(swarm):
    shop = Shop(swarm)
    assert shop.is_protected()
    yield shop
    assert not shop.overlaps


def lose(shop, fault):
    home = shop.home
    if fault == "power":
        home.power_off()
    elif fault == "network":
        shop.swarm.cut_off(home)
    elif fault == "disk":
        home.volumes.pool.is_dead = True
    else:
        home.keeper.is_stuck = fault == "daemon and keeper"
        home.kill()
    return home


@pytest.mark.parametrize("is_leader", [False, True])
@pytest.mark.parametrize("fault", ["power", "network", "disk", "daemon", "daemon and keeper"])
def test_each_loss_is_failed_over_and_its_cost_is_told(shop, fault, is_leader):
    while (shop.swarm.leader is shop.home) != is_leader:
        shop.swarm.world.leadership.successor = shop.home
        shop.swarm.world.leadership.depose()
        shop.swarm.pass_seconds(10)
    standby = shop.standby
    assert shop.goes_on_without(lose(shop, fault), seconds=35) is standby
    (text,) = shop.texts("lost-writes")
    assert text.startswith(f"shop_db, shop_web went on from its copy on {standby.name}; writes from ")
    assert shop.lost_writes()
    assert not shop.untold_losses([text])


def test_without_the_fence_a_stuck_keeper_leaves_two_writers(swarm, monkeypatch):
    monkeypatch.setattr(swarm.world.fences, "hold_open", lambda *_: None)
    shop = Shop(swarm)
    lose(shop, "daemon and keeper")
    swarm.until(lambda: shop.overlaps)


def test_a_dead_disk_leaves_the_hosts_other_tasks_alone(shop):
    home = shop.home
    shop.swarm.start("agent", f"--constraint node.hostname=={home.name}")
    shop.goes_on_without(lose(shop, "disk"))
    assert shop.swarm.places("agent") == [home]
    assert "-agent.1" not in shop.swarm.journal


def test_a_person_can_fail_a_dead_disk_over(swarm):
    shop = Shop(swarm, "--standby")
    assert "isn't down" in swarm.shoal("node failover --dry-run h3", fails=True)
    home = lose(shop, "disk")
    swarm.pass_seconds(120)
    assert "shoal node failover h3" in swarm.shoal("status", fails=True)
    swarm.shoal("node failover --accept-losses h3")
    shop.goes_on_without(home)
    assert "; writes after " in shop.texts("lost-writes")[0]


@pytest.mark.parametrize("outage_seconds", [1, 65, 900])
def test_a_failover_comes_after_a_power_outage(shop, outage_seconds):
    home, others = shop.home, (shop.standby, shop.third)
    for host in shop.hosts:
        host.power_off()
    shop.swarm.pass_seconds(outage_seconds)
    for host in others:
        shop.swarm.switch_on(host)
    shop.goes_on_without(home)
    assert not shop.untold_losses(shop.texts("lost-writes"))


def test_a_failover_comes_with_a_long_heartbeat(swarm):
    shop = Shop(swarm, "--standby-failover 12s --dispatcher-heartbeat 30s")
    shop.goes_on_without(lose(shop, "power"), seconds=150)


def test_a_failover_comes_after_a_drain_of_the_dead_node_and_is_announced(swarm):
    shop = Shop(swarm, "--standby-failover 5m")
    home = lose(shop, "power")
    swarm.pass_seconds(90)
    assert "the data of h3 fails over by itself at 2026-" in shop.texts("node-down")[0]
    swarm.shoal("node update --availability drain h3")
    swarm.pass_seconds(5)
    assert "fails over by itself at 2026-" in swarm.shoal("status", fails=True)
    shop.goes_on_without(home, seconds=260)


def test_the_promises_of_a_standby_node_count_as_renewals_even_after_its_reboot(shop):
    """No copies are made without a majority, so the copy is much older than the last write."""
    swarm, home, standby, third = shop.swarm, shop.home, shop.standby, shop.third
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(swarm.world.leadership, "can_lead", lambda _host: False)
        swarm.pass_seconds(200)
        assert (shop.home, swarm.journal.count("-shop_db.1")) == (home, 0)
        home.power_off()
        swarm.reboot(standby)
        swarm.reboot(third)
    swarm.pass_seconds(120)
    assert shop.home is None
    assert "won't fail over by itself: its standby copy is of 2026-" in shop.texts("node-down")[0]
    swarm.shoal("node failover --accept-losses h3")
    shop.goes_on_without(home)


@pytest.mark.parametrize("fault", ["blip", "restart", "election", "standby", "third", "standby, then third", "upgrade"])
def test_a_lesser_fault_stops_nothing(shop, fault):
    swarm, home, standby, third = shop.swarm, shop.home, shop.standby, shop.third
    for _ in range(5 if fault in ("blip", "restart", "election") else 1):
        if fault == "blip":
            swarm.blip(home, 5)
        elif fault in ("restart", "upgrade"):
            if fault == "upgrade":
                swarm.until(lambda: not swarm.post(f"/shoal/nodes/{home.node_id}/prepare-restart")["WaitsFor"], 10)
                assert not swarm.world.fences.open_until, "an earlier release wouldn't renew them"
            home.terminate()
            swarm.pass_seconds(100 if fault == "upgrade" else 6)
            home.boot()
        elif fault == "election":
            swarm.change_leader()
        else:
            for host in {"standby": [standby], "third": [third]}.get(fault, [standby, third]):
                host.power_off()
                swarm.pass_seconds(20)
        swarm.pass_seconds(23.3)
    swarm.pass_seconds(150)
    assert shop.home is home
    assert "-shop_db.1" not in swarm.journal


def test_a_database_that_nothing_could_replace_keeps_running_when_its_standby_dies_second(shop):
    home, standby = shop.home, shop.standby
    shop.third.power_off()
    shop.swarm.pass_seconds(20)
    assert "would lose their majority" in shop.texts("manual-failover")[0]
    assert "once the managers have a majority again" in shop.swarm.shoal("status --what-if", fails=True)
    standby.power_off()
    shop.swarm.pass_seconds(120)
    assert shop.home is home


def test_a_lease_binds_only_what_can_fail_over(swarm):
    shop = Shop(swarm, compose_file=TIED_WEB)
    home, standby = shop.home, shop.standby
    swarm.cut_off(home)
    swarm.until(lambda: swarm.places("shop_db") == [standby], 40)
    swarm.pass_seconds(30)
    assert shop._serving("shop_uploads") == [home]
    assert "won't fail over by itself: node" in shop.texts("node-down")[0]


def test_writers_that_their_node_has_not_confirmed_are_not_failed_over(swarm):
    shop = Shop(swarm, compose_file=TIED_WEB)
    home = shop.home
    swarm.cut_off(home)
    swarm.shoal("service update -d --constraint-rm 'node.hostname == h3' shop_web")
    swarm.pass_seconds(120)
    assert (len(swarm.places("shop_db")), swarm.places("shop_web")) == (1, [home])
    assert "no lease has stopped the writers of volume shop_uploads" in shop.texts("node-down")[0]
    assert not shop.overlaps


def test_a_host_that_shuts_down_in_order_is_waited_for(shop):
    home = shop.home
    home.shut_down()
    shop.swarm.pass_seconds(200)
    assert shop.home is None
    assert "won't fail over by itself: its host has shut down in order" in shop.texts("node-down")[0]
    assert "by itself" not in shop.swarm.shoal("status --what-if", fails=True).partition("If a host dies")[2]
    home.power_off()
    shop.swarm.switch_on(home)
    shop.swarm.until(lambda: shop.home is home)
    assert not shop.lost_writes()


def test_the_end_of_the_setting_removes_the_fences(shop):
    assert shop.swarm.world.fences.open_until
    shop.swarm.shoal("swarm update --standby --standby-failover never")
    shop.swarm.pass_seconds(3)
    home = lose(shop, "network")
    shop.swarm.pass_seconds(120)
    assert (shop.home, shop.swarm.world.fences.open_until) == (home, {})


def test_what_if_names_the_lease_that_a_lost_majority_would_end(swarm):
    swarm.shoal("swarm update --standby-failover 12s")
    swarm.create("db", "--mount src=data,dst=/data --label shoal.home=h2")
    swarm.until(lambda: leases.POOL_LEASES.all(swarm.store.view))
    assert "h1: service db stops: its node could no longer renew its lease" in swarm.shoal("status --what-if")


def test_nothing_is_bound_to_a_standby_node_whose_pool_is_dead(shop):
    home = shop.home
    shop.third.volumes.pool.lacks_room = shop.standby.volumes.pool.is_dead = True
    shop.swarm.pass_seconds(10)
    shop.swarm.cut_off(home)
    shop.swarm.pass_seconds(60)
    assert shop.home is home


def test_the_copy_leaves_a_paused_node(shop):
    third = shop.third
    shop.swarm.shoal(f"node update --availability pause {shop.standby.name}")
    shop.swarm.pass_seconds(15)
    assert shop.goes_on_without(lose(shop, "power")) is third


def test_a_failover_that_keeps_failing_is_told_once(shop, monkeypatch):
    async def refuse(*_):
        raise Conflict("no space")

    shop.swarm.shoal("secret create hook -", "https://hooks.test/alerts")
    shop.swarm.shoal("swarm update --notify json:hook")
    with monkeypatch.context() as patch:
        patch.setattr(Pool, "_clone_snapshot", refuse)
        home = lose(shop, "power")
        shop.swarm.pass_seconds(120)
        assert shop.swarm.webhooks.told().count("move shop_data raised") == 1
    shop.goes_on_without(home)


@pytest.mark.parametrize("fault", ["disk", "daemon"])
def test_terms_that_a_node_cannot_store_leave_its_lease_in_force(shop, monkeypatch, fault):
    def refuse(path, content):
        if path.name.startswith("h3"):
            raise OSError("the disk is read-only")
        path.write_bytes(content)

    monkeypatch.setattr("shoal.agent.standby.lease.write_atomically", refuse)
    shop.swarm.shoal("swarm update --standby-failover 10s")
    shop.swarm.pass_seconds(30)
    assert "the disk is read-only" in shop.texts("manual-failover")[0]
    assert "-shop_db.1" not in shop.swarm.journal
    shop.goes_on_without(lose(shop, fault))
    assert len(shop.swarm.places("shop_db")) == 1
