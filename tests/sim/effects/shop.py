"""A team's shop with a route, a database, a key and a `.env`, and the things that happen to it."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from tests.sim.effects.witness import facts_of, marking_the_first_write, unnamed_changes
from tests.sim.losses.team import commit, git, write

QUICK = {"monitor": "1s"}
PROJECT = {
    "name": "shop",
    "services": {
        "web": {
            "image": "busybox",
            "environment": {"STOPS_IN": "0.1", "PORT": "80", "LISTENS_IN": "0.1", "MAIL": "${MAIL:-localhost}"},
            "secrets": ["payment_key"],
            "volumes": ["./site:/www:ro"],
            "deploy": {"labels": {"shoal.https": "shop.localhost", "shoal.https.port": "80"}, "update_config": QUICK},
        },
        "db": {
            "image": "busybox",
            "environment": {"STOPS_IN": "0.1"},
            "volumes": ["data:/rows"],
            "deploy": {"update_config": QUICK},
        },
    },
    "volumes": {"data": {}, "other": {}},
    "secrets": {"payment_key": {"file": "key"}},
}
OUTSIDE_GIT = {"key": "hunter-1", ".env": "MAIL=hunter-mail"}
PLAIN, HARMFUL = "plain", "harmful"


class Shop:
    def __init__(self, team, command: str) -> None:
        self.team, self.swarm, self.project = team, team.swarm, copy.deepcopy(PROJECT)
        self.command = command
        self.ann = team.begin({"compose.yaml": json.dumps(self.project), ".gitignore": "key\n.env\n", "site/a": ""})
        write(self.ann, OUTSIDE_GIT)
        self.bob = team.clone("bob")
        write(self.bob, OUTSIDE_GIT)
        self.deploy(self.ann)
        team.fill("shop_data")

    def run(self, folder: Path, line: str, *, fails: bool | None = False) -> str:
        """Run a command under the witness."""
        before = facts_of(self.swarm)
        with marking_the_first_write():
            printed = self.team.run(folder, line, fails=fails)
        self.swarm.pass_seconds(3)
        assert unnamed_changes(before, facts_of(self.swarm), printed) == []
        assert "hunter" not in printed
        return printed

    def deploy(self, folder: Path, command: str = "", *, fails: bool | None = False) -> str:
        return self.run(folder, f"{command or self.command} --resolve-image never", fails=fails)

    def edit(self, service: str, **settings: object) -> Path:
        """Ann commits a change, and Bob pulls it. Return his clone."""
        self.project["services"][service] |= settings
        commit(self.ann, {"compose.yaml": json.dumps(self.project)})
        git(self.bob, "pull", "-q")
        return self.bob

    def with_variables(self, **values: str) -> Path:
        return self.edit("web", environment=self.project["services"]["web"]["environment"] | values)

    def update_by_hand(self, flags: str) -> Path:
        self.team.run(self.ann, f"service update -q --no-resolve-image {flags} shop_web")
        return self.ann


def _written(folder: Path, files: dict) -> Path:
    write(folder, files)
    return folder


def _key_rotated_by_ann(shop: Shop) -> Path:
    shop.deploy(_written(shop.ann, {"key": "hunter-2"}))
    return shop.with_variables(RELEASE="2")


def _key_rotated_by_hand(shop: Shop) -> Path:
    shop.swarm.shoal("secret update shop_payment_key -", "hunter-2")
    shop.swarm.pass_seconds(15)
    return shop.ann


def _login_by_hand(shop: Shop) -> Path:
    shop.swarm.shoal("secret create users -", "ann:long-enough\n")
    return shop.update_by_hand("--https-auth secret:users")


def _database_upgraded_by_ann(shop: Shop) -> Path:
    shop.edit("db", image="busybox:9")
    shop.deploy(shop.ann)
    return shop.edit("db", image="busybox")


def _mounted_file_changed_by_ann(shop: Shop) -> Path:
    shop.deploy(_written(shop.ann, {"site/key": "hunter-2"}))
    return _written(shop.bob, {"site/key": "hunter-1"})


def _scaled_to_nothing(shop: Shop) -> Path:
    return shop.edit("web", deploy=shop.project["services"]["web"]["deploy"] | {"replicas": 0})


def _image_chosen_by_ann(shop: Shop) -> Path:
    shop.edit("db", image="busybox:${VERSION}")
    shop.deploy(_written(shop.ann, {".env": OUTSIDE_GIT[".env"] + "\nVERSION=16"}))
    return _written(shop.bob, {".env": OUTSIDE_GIT[".env"] + "\nVERSION=15"})


def _file_removed(shop: Shop) -> Path:
    commit(shop.ann, {"site/a": None})
    return shop.ann


def _service_renamed(shop: Shop) -> Path:
    shop.project["services"]["worker"] = shop.project["services"].pop("db")
    write(shop.bob, {".env": OUTSIDE_GIT[".env"] + "\nCOMPOSE_REMOVE_ORPHANS=1"})
    return shop.edit("worker")


class Scenario(NamedTuple):
    """`prepare` returns the clone that deploys. `word`: what the line or the warning names."""

    prepare: Callable[[Shop], Path]
    word: str
    harm: str
    way_back: str = PLAIN


SCENARIOS = {
    "a committed variable": Scenario(lambda shop: shop.with_variables(RELEASE="2"), "RELEASE", PLAIN),
    "one's own new value": Scenario(lambda shop: _written(shop.ann, {".env": "MAIL=hunter-2"}), "MAIL", PLAIN, HARMFUL),
    "one's own value taken back": Scenario(lambda shop: _written(shop.ann, {".env": "A=1"}), "MAIL", PLAIN),
    "one's own new key": Scenario(lambda shop: _written(shop.ann, {"key": "hunter-2"}), "payment_key", PLAIN, HARMFUL),
    "a committed removal of a file": Scenario(_file_removed, "./site/a", PLAIN),
    "a renamed database": Scenario(_service_renamed, "worker", PLAIN),
    "an outdated key": Scenario(_key_rotated_by_ann, "payment_key", HARMFUL, HARMFUL),
    "a key that was rotated by hand": Scenario(_key_rotated_by_hand, "payment_key", HARMFUL, HARMFUL),
    "a development value": Scenario(
        lambda shop: _written(shop.bob, {".env": "MAIL=hunter-test"}), "MAIL", HARMFUL, HARMFUL
    ),
    "a lost route": Scenario(lambda shop: shop.edit("web", deploy={"replicas": 2}), "https://shop.localhost", HARMFUL),
    "an outdated mounted file": Scenario(_mounted_file_changed_by_ann, "./site/key", HARMFUL),
    "a site without replicas": Scenario(_scaled_to_nothing, "https://shop.localhost", HARMFUL),
    "an image from an outdated .env": Scenario(_image_chosen_by_ann, "db", HARMFUL, HARMFUL),
    "a lost mount": Scenario(lambda shop: shop.edit("db", volumes=[]), "/rows", HARMFUL),
    "a moved mount": Scenario(lambda shop: shop.edit("db", volumes=["data:/row"]), "/rows", HARMFUL, HARMFUL),
    "another volume": Scenario(lambda shop: shop.edit("db", volumes=["other:/rows"]), "/rows", HARMFUL, HARMFUL),
    "a downgraded database": Scenario(_database_upgraded_by_ann, "db", HARMFUL, HARMFUL),
    "a scaling by hand": Scenario(lambda shop: shop.update_by_hand("--replicas 2"), "by hand", PLAIN),
    "a missing .env": Scenario(lambda shop: _written(shop.bob, {".env": None}), "MAIL", HARMFUL),
    "a login that was set by hand": Scenario(_login_by_hand, "https://shop.localhost", HARMFUL),
}
