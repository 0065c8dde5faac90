"""A command that waits succeeds only if what it was asked for works."""

from __future__ import annotations

import pytest

from tests.doubles.commands import commanded_swarm

SITE = """
services:
  web:
    image: site:%s
    deploy:
      replicas: 3
      labels: {shoal.https: shop.test, shoal.https.port: "80"}
      rollback_config: {parallelism: 1, delay: 10s}
"""
FLAGS = ("--wait", "--resolve-image=never")


@pytest.fixture
def swarm(tmp_path, capsys, monkeypatch):
    with commanded_swarm(tmp_path, capsys, monkeypatch) as swarm:
        swarm.listening = {"site:good": (80,), "site:better": (80,), "site:deaf": (), "site:elsewhere": (8000,)}
        yield swarm


@pytest.mark.parametrize("image", ["deaf", "elsewhere"])
def test_a_new_route_whose_server_never_listens_fails_every_deployment(swarm, image):
    for _ in range(2):
        outcome = swarm.stack("deploy", SITE % image, *FLAGS, "--timeout=20s")
        assert outcome.code == 1
        assert "on port 80" in outcome.err.splitlines()[-1]
    assert swarm.stack("deploy", SITE % "good", *FLAGS).code == 0


def test_scaling_during_a_rollback_succeeds(swarm):
    for image in ("good", "better"):
        assert swarm.stack("deploy", SITE % image, *FLAGS).code == 0
    swarm.shoal("service", "rollback", "-d", "shop_web")
    assert swarm.shoal("service", "scale", "shop_web=4").code == 0
    assert swarm.images(swarm.id_of("shop_web")) == ["site:good"] * 4
