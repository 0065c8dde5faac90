"""A database keeps its pulled image until somebody asks for another."""

import json
from pathlib import Path

import pytest

from shoal.agent.stamps import STAMP_PERIOD_SECONDS
from shoal.model.volumes.kinds import Sighting

MARIADB = "registry.example/mariadb:latest"


def deploy(shop, flags="", name="db", **settings):
    database = {"image": MARIADB, "restart": "always", "volumes": ["data:/rows"], **settings}
    Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": {name: database}, "volumes": {"data": {}}}))
    return shop.swarm.shoal(f"deploy {flags}")


@pytest.fixture
def outdated(shop):
    shop.registry.push(MARIADB, "11")
    deploy(shop)
    shop.registry.push(MARIADB, "12")
    return shop


@pytest.mark.parametrize("settings", [{}, {"name": "store"}, {"image": "registry.example/mariadb"}])
def test_a_moved_tag_only_gets_a_line(outdated, settings):
    assert "A newer image" in deploy(outdated, environment={"A": "1"}, **settings)
    outdated.await_image(f"shop_{settings.get('name', 'db')}", "11")


@pytest.mark.parametrize("wish", [{"flags": "--resolve-image always"}, {"pull_policy": "always"}])
def test_whoever_asks_gets_the_newer_image(outdated, wish):
    deploy(outdated, **wish)
    outdated.await_image("shop_db", "12")
    assert "A newer image" not in deploy(outdated)


def test_a_silent_registry_fails_no_deployment_of_a_database(outdated):
    outdated.registry.is_up = False
    assert "Nothing has changed" in deploy(outdated)


@pytest.mark.parametrize(("sighting", "expected"), [(Sighting(server_directory=b"."), "1"), (Sighting(), "2")])
def test_an_unknown_image_is_a_database_if_its_node_has_seen_one(shop, sighting, expected):
    for host in shop.hosts:
        host.engine.volumes.stamps.databases["shop_data"] = sighting
    for text in "12":
        shop.registry.push("registry.example/store:latest", text)
        deploy(shop, image="registry.example/store:latest")
        shop.swarm.pass_seconds(STAMP_PERIOD_SECONDS)
    shop.await_image("shop_db", expected)
