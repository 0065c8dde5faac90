"""Which way a build takes, and what its request has."""

import base64
import contextlib
import json
from types import SimpleNamespace

import pytest

from shoal.cli.stacks import build_images as building
from shoal.client.connection import Client, RemoteError
from shoal.compose.builds import ImageBuild
from shoal.errors import ShoalError


class Daemon:
    host = "unix:///none"

    def __init__(self, context):
        self.context, self.builds, self.by_docker = context, [], []
        self.refusals, self.lines = {"GET": [], "POST": []}, ['{"aux": {"ID": "1"}}']

    def post(self, *_):
        return {"IsReused": False, "Inputs": ""}

    def stream(self, method, _path, query, _body=b"", headers=None):
        if self.refusals[method]:
            raise RemoteError("refused", self.refusals[method].pop())
        self.builds += [{**query, **headers}] if method == "POST" else []
        return contextlib.nullcontext(SimpleNamespace(read=bytes, body=self.lines))

    def build(self, **flags):
        builds = [
            ImageBuild(service=name, image=name, arguments=("--tag", name, *words.split(), str(self.context)))
            for name, words in flags.items()
        ]
        building.build_images(self, builds)


@pytest.fixture
def daemon(tmp_path, monkeypatch):
    (tmp_path / "Dockerfile").write_text("FROM --platform=$BUILDPLATFORM one.example/base:$VERSION")
    made = Daemon(tmp_path)
    for name in ("PATH", "DOCKER_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.delenv("DOCKER_BUILDKIT", raising=False)
    monkeypatch.setattr(building, "_build_with_docker", lambda _client, build: made.by_docker.append(build.service))
    return made


def test_equal_sections_are_built_once_without_docker(daemon, monkeypatch):
    monkeypatch.setenv("GIVEN", "1")
    other = "--pull --build-arg GIVEN --build-arg ABSENT --build-arg A=b=c --target dev --cache-from x"
    daemon.build(web="", other=other, worker="--tag more")
    first, second = daemon.builds
    assert first["t"] == ("web", "worker", "more")
    assert (second["pull"], second["target"], second["buildargs"]) == (True, "dev", {"GIVEN": "1", "A": "b=c"})


@pytest.mark.parametrize("buildx", ["exit 0", "exit 1", None])
def test_secrets_need_buildx(daemon, tmp_path, buildx):
    if buildx:
        (tmp_path / "docker").write_text(f"#!/bin/sh\n{buildx}\n")
        (tmp_path / "docker").chmod(0o755)
    refusal = pytest.raises(ShoalError, match="service web: a build with --secret needs buildx")
    with contextlib.nullcontext() if buildx == "exit 0" else refusal:
        daemon.build(plain="", web="--secret id=a,env=A")
    assert daemon.by_docker == (["web"] if buildx == "exit 0" else [])


def test_a_build_that_loses_a_race_is_sent_again(daemon):
    daemon.refusals["POST"] = [409, 409]
    daemon.build(web="")
    assert [each["t"] for each in daemon.builds] == [("web",)]


@pytest.mark.parametrize("lines", [[], ['{"error": "no"}']])
def test_a_build_without_an_image_has_failed(daemon, lines):
    daemon.lines = lines
    with pytest.raises(ShoalError, match="nothing was deployed"):
        daemon.build(web="")


def test_logins_are_sent_for_the_registries_that_the_build_may_need(daemon, tmp_path):
    logins = {name: {"username": "me", "password": "word"} for name in ("one.example", "two.example")}
    (tmp_path / "config.json").write_text(json.dumps({"auths": logins, "proxies": {"default": {"noProxy": "a"}}}))
    daemon.build(web="")
    (tmp_path / "Dockerfile").write_text("ARG NAME=two\nFROM ${NAME}.example/base")
    daemon.build(web="")
    sent = [list(json.loads(base64.urlsafe_b64decode(each["X-Registry-Config"]))) for each in daemon.builds]
    assert sent == [["one.example"], ["two.example"]]
    assert daemon.builds[0]["buildargs"] == {"no_proxy": "a", "NO_PROXY": "a"}


def test_a_poll_gets_a_body_only_after_a_change(swarm, monkeypatch):
    client, statuses = Client(f"unix://{swarm.socket}"), []
    reading = client._reading
    monkeypatch.setattr(client, "_reading", lambda response: statuses.append(response.status) or reading(response))
    assert client.poll("/services") == client.poll("/services") == []
    swarm.shoal("service", "create", "--detach", "--no-resolve-image", "good")
    assert client.poll("/services") == client.poll("/services") == client.get("/services") != []
    assert statuses == [200, 304, 200, 304, 200]
