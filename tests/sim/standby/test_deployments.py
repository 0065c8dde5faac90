"""A deployment waits for a failover that comes by itself, and for no other."""

from pathlib import Path

import pytest

from tests.sim.standby.shop import FILE, Shop
from tests.sim.standby.test_leases import TIED_WEB


def deploy_during_power_cut(shop, after_seconds, compose_file=FILE, *, fails=False):
    loop = shop.swarm.world.loop
    loop.call_later(after_seconds, shop.home.power_off, context=loop.neutral)
    Path("compose.yaml").write_text(compose_file.replace("restart: always", "restart: always, environment: [A=2]"))
    return shop.swarm.shoal("deploy --resolve-image never shop", fails=fails)


@pytest.mark.parametrize("after_seconds", [0.05, 0.5, 1.5])
def test_a_deployment_outlasts_the_failover_of_its_data(swarm, after_seconds):
    shop = Shop(swarm)
    standby = shop.standby
    printed = deploy_during_power_cut(shop, after_seconds)
    assert ("is about to fail over" in printed, "without that data" in printed) == (True, False)
    assert shop.home is standby


@pytest.mark.parametrize(("flags", "compose_file"), [("--standby", FILE), ("--standby-failover 12s", TIED_WEB)])
def test_a_deployment_fails_at_once_if_its_data_waits_for_a_person(swarm, flags, compose_file):
    shop = Shop(swarm, flags, compose_file)
    began_at = swarm.world.loop.now
    assert "goes on when that node is back" in deploy_during_power_cut(shop, 0.5, compose_file, fails=True)
    assert swarm.world.loop.now - began_at < 60
