"""Nobody has to tidy up after a failover, and nothing is deleted that somebody may still need."""

import random

import pytest

from shoal.core.status import failovers
from shoal.lib.units import SECOND_NS
from tests.seeds import further_seeds
from tests.sim.standby.shop import FILE, Shop

WEEK_SECONDS = 120


@pytest.fixture
def shop(swarm, monkeypatch):
    monkeypatch.setattr(failovers, "OLD_DATA_KEPT_NS", WEEK_SECONDS * SECOND_NS)
    shop = Shop(swarm)
    yield shop
    assert not shop.overlaps


def lose_and_regain(shop):
    home = shop.home
    home.power_off()
    shop.goes_on_without(home)
    shop.swarm.switch_on(home)
    shop.swarm.until(shop.is_protected)
    return home


def test_old_data_goes_only_a_week_after_the_return_and_the_acceptance(shop):
    swarm = shop.swarm
    first = lose_and_regain(shop)
    swarm.pass_seconds(2 * WEEK_SECONDS)
    assert len(shop.outdated_data()) == 2, "nobody has accepted the finding"
    assert "shoal volume export --failover" in swarm.shoal("status", fails=True)

    second = shop.home
    second.power_off()
    shop.goes_on_without(second)
    shop.accept_findings()
    swarm.pass_seconds(WEEK_SECONDS - 10)
    assert {name for name, _ in shop.outdated_data()} == {first.name, second.name}
    swarm.pass_seconds(WEEK_SECONDS)
    assert {name for name, _ in shop.outdated_data()} == {second.name}

    swarm.switch_on(second)
    swarm.pass_seconds(WEEK_SECONDS - 10)
    assert len(shop.outdated_data()) == 2, "its host has only just returned"
    swarm.until(lambda: not shop.outdated_data(), 30)
    swarm.pass_seconds(5)
    assert "failover" not in swarm.shoal("finding ls")
    assert not shop.texts("lost-writes")


def test_old_data_that_a_person_has_gone_back_to_stays(shop):
    swarm, old = shop.swarm, lose_and_regain(shop)
    shop.accept_findings()
    for volume in ("shop_data", "shop_uploads"):
        swarm.shoal(f"volume accept --node {old.name} {volume}")
    swarm.until(lambda: shop.home is old)
    # the two servers have had different data
    shop.overlaps.clear()
    rows = list(old.volumes.rows["shop_data"])
    swarm.pass_seconds(2 * WEEK_SECONDS)
    assert (shop.home, old.volumes.rows["shop_data"][: len(rows)]) == (old, rows)
    assert len(shop.outdated_data()) == 2, "no failover has outdated that"


def test_a_drain_after_two_failovers_moves_the_stack_at_once_to_its_standby(shop):
    swarm = shop.swarm
    lose_and_regain(shop)
    lose_and_regain(shop)
    home, standby, lost = shop.home, shop.standby, shop.lost_writes()
    kept = list(standby.volumes.rows["shop_data"])
    swarm.journal.clear()
    swarm.shoal(f"node drain --wait {home.name}")
    assert shop.goes_on_without(home) is standby
    assert [line[0] for line in swarm.journal] == ["-", "-", "+", "+"]
    assert shop.lost_writes() == lost
    assert kept in standby.volumes.pool.set_aside.values()
    assert "a failover has lost" in swarm.shoal("volume rm --replaced shop_data", fails=True)
    assert kept in standby.volumes.pool.set_aside.values()
    shop.accept_findings()
    swarm.shoal("volume rm --replaced shop_data")
    swarm.until(lambda: not shop.outdated_data(), 2 * WEEK_SECONDS)


def test_a_lost_copy_is_a_failure_that_names_the_outdated_data_in_its_way(shop):
    swarm, home = shop.swarm, shop.home
    shop.third.volumes.pool.lacks_room = home.volumes.pool.lacks_room = True
    home.power_off()
    shop.goes_on_without(home)
    swarm.switch_on(home)
    shop.accept_findings()
    swarm.pass_seconds(30)
    assert not shop.texts("lost-standby")
    swarm.pass_seconds(45)
    for _ in range(5):
        swarm.pass_seconds(3.3)
        assert f"{home.name} keeps outdated data of shop_data, shop_uploads" in shop.texts("lost-standby")[0]
    assert f"shoal volume rm --node {home.name} shop_data" in swarm.shoal("status", fails=True)


def test_the_notification_covers_all_lost_writes(shop):
    swarm = shop.swarm
    swarm.shoal("secret create hook -", "https://hooks.test/alerts")
    swarm.shoal("swarm update --notify json:hook")
    lose_and_regain(shop)
    swarm.pass_seconds(5)
    assert shop.lost_writes()
    assert not shop.untold_losses([str(swarm.webhooks.__dict__)])
    assert "shop_db, shop_web went on from its copy on h1" in swarm.shoal("status --since 1h", fails=True)


def live_through_losses(shop, seed):
    """Lose hosts, disks and majorities in any order, and mend them after a while."""
    swarm, chance = shop.swarm, random.Random(seed)
    for _ in range(6):
        swarm.until(shop.is_protected)
        victims = chance.sample(shop.hosts, chance.choice([1, 1, 1, 2, 3]))
        for host in victims:
            fault = chance.choice(["power", "network", "disk", "daemon", "keeper"])
            print(f"{swarm.world.loop.now:.0f} s: {host} loses its {fault}")
            host.keeper.is_stuck, host.volumes.pool.is_dead = fault == "keeper", fault == "disk"
            if fault == "power":
                host.power_off()
            elif fault == "network":
                swarm.cut_off(host)
            elif fault != "disk":
                host.kill()
            swarm.pass_seconds(chance.choice([0, 2, 10, 25]))
        swarm.pass_seconds(chance.choice([3, 14, 45]))
        if len(victims) == 1:
            swarm.until(lambda: shop.home, 60)
        swarm.heal()
        for host in chance.sample(victims, len(victims)):
            if host.volumes.pool.is_dead:
                host.power_off()
            host.volumes.pool.is_dead = False
            host.keeper.wake()
            if not host.is_up:
                swarm.switch_on(host)
            swarm.pass_seconds(chance.choice([0, 5, 25]))
        swarm.until(lambda: shop.home)
    swarm.until(shop.is_protected)
    assert not shop.untold_losses(shop.texts("lost-writes"))
    shop.accept_findings()
    swarm.until(lambda: not shop.outdated_data(), 2 * WEEK_SECONDS)


@pytest.mark.parametrize("seed", range(3))
def test_random_losses_never_give_two_writers_or_an_untold_loss(shop, seed):
    live_through_losses(shop, seed)


@pytest.mark.parametrize("seed", further_seeds(3, 200))
def test_more_random_losses(shop, seed):
    live_through_losses(shop, seed)


def test_a_drain_still_moves_replicas_with_their_own_data_in_turn(swarm):
    search = "{image: busybox, restart: always, volumes: ['index:/index'], deploy: {replicas: 2}}"
    volumes = "volumes: {index: {name: 'index-{{.Task.Slot}}'}, data"
    Shop(swarm, compose_file=FILE.replace("volumes: {data", f"  search: {search}\n{volumes}"))
    swarm.journal.clear()
    swarm.shoal("node drain --wait h3")
    assert [line[0] for line in swarm.journal if "search" in line] == ["-", "+", "-", "+"]
