"""`shoal login` and `logout` with docker's file and helpers, and which logins a deployment sends."""

import json
import os

import pytest
from click.testing import CliRunner

from shoal.cli.commands.login import login, logout
from shoal.cli.registry_logins import read_logins
from shoal.cli.stacks.options import LoginSending
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.client.connection import RemoteError

HELPER = """#!/bin/sh
case $1 in store) cat >"$0.kept" ;; erase) rm "$0.kept" ;;
get) cat "$0.kept" || { echo credentials not found; exit 1; } ;; esac
"""


class Daemon:
    def __init__(self):
        self.lookups = []

    def post(self, path, body):
        if path.endswith("/manifests"):
            return {name: self._look_up(name, body["RegistryAuths"][name]) for name in body["Names"]}
        if body["password"] != "right":
            raise RemoteError("unauthorized", 401)
        return None

    def _look_up(self, name, auth):
        self.lookups.append(bool(auth))
        if "down" in name or "missing" in name or ("private" in name and not auth):
            return {"Error": "no", "Status": 503 if "down" in name else 404}
        return {"Manifest": {"Descriptor": {"digest": "sha256:1"}, "RefusedByRegistry": "built" in name and not auth}}


@pytest.fixture(autouse=True)
def config(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr("shoal.cli.commands.login.connect", Daemon)
    (tmp_path / "docker-credential-ours").write_text(HELPER)
    (tmp_path / "docker-credential-ours").chmod(0o755)
    return tmp_path / "config.json"


def log_in(*server, password="right"):
    return CliRunner().invoke(login, ["-u", "ann", "--password-stdin", *server], input=f"{password}\n")


@pytest.mark.parametrize("store", [{}, {"credsStore": "ours"}])
@pytest.mark.parametrize(("server", "image"), [((), "ann/app"), (("https://ghcr.io/",), "ghcr.io/ann/app")])
def test_a_login_is_saved_as_docker_saves_it(config, store, server, image):
    before = {"auths": {"other.example": {"auth": "YTpi"}}, "currentContext": "prod", **store}
    config.write_text(json.dumps(before))
    assert log_in(*server, password="wrong").exit_code
    assert not read_logins().headers(image)
    assert ("unencrypted" in log_in(*server).output) == (not store)
    assert read_logins().headers(image)
    assert ("YW5uOnJpZ2h0" in config.read_text(), config.stat().st_mode & 0o777) == (not store, 0o600)
    assert CliRunner().invoke(logout, list(server)).exit_code == 0
    assert (read_logins().headers(image), json.loads(config.read_text())) == ({}, before)


@pytest.mark.parametrize(
    ("name", "sending", "lookups", "is_sent"),
    [
        ("public", LoginSending.NEEDED, [False], False),
        ("private", LoginSending.NEEDED, [False, True], True),
        ("built", LoginSending.NEEDED, [False, True], True),
        ("missing", LoginSending.NEEDED, [False, True], False),
        ("down", LoginSending.NEEDED, [False], False),
        ("private", LoginSending.NONE, [False], False),
        ("public", LoginSending.ALL, [True], True),
    ],
)
def test_only_a_needed_login_is_sent(name, sending, lookups, is_sent):
    log_in("ghcr.io")
    daemon, logins, image = Daemon(), SentLogins(sending), f"ghcr.io/ann/{name}"
    logins.look_up(daemon, [image])
    assert (daemon.lookups, bool(logins.headers(image))) == (lookups, is_sent)


def test_a_broken_helper_stops_no_deployment(config):
    config.write_text('{"credsStore": "gone"}')
    logins = SentLogins(LoginSending.NEEDED)
    assert not logins.look_up(Daemon(), ["public"])["public"].error
    assert "docker-credential-gone" in logins.look_up(Daemon(), ["private"])["private"].error
