"""`stack run` gives its command the secrets and configs of the files, and leaves those of the live release alone."""

import json
from pathlib import Path

import pytest

from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import service

RUN = "stack run --detach web migrate"


def write(kind, data):
    Path("key").write_text(data)
    web = service(1, restart="always", **{f"{kind}s": ["key"]})
    project = {"name": "shop", "services": {"web": web}, f"{kind}s": {"key": {"file": "key"}}}
    Path("compose.yaml").write_text(json.dumps(project))


def files_of(swarm, prefix):
    return {
        file.path: file.content
        for host in swarm.hosts.values()
        for container_id, run in host.engine.runs.items()
        if slot_of(run).startswith(prefix)
        for file in host.engine.get(container_id).config.files
    }


def names(swarm, kind):
    return [each["Spec"]["Name"] for each in swarm.get(f"/{kind}s")]


@pytest.fixture(params=["secret", "config"])
def kind(request, swarm):
    write(request.param, "old")
    swarm.shoal("deploy --resolve-image never")
    return request.param


def test_only_the_command_gets_the_new_data(swarm, kind):
    (path,) = files_of(swarm, "shop_web.")
    write(kind, "new")
    name = swarm.shoal(RUN).split()[-1]
    swarm.pass_seconds(100)
    assert files_of(swarm, "shop_web-run") == {path: b"new"}
    assert len(names(swarm, kind)) == 2

    swarm.shoal("service update --force shop_web")
    assert files_of(swarm, "shop_web.") == {path: b"old"}
    assert "run-" not in swarm.shoal("deploy --resolve-image never --accept-losses")
    assert files_of(swarm, "shop_web.") == {path: b"new"}

    swarm.shoal(f"service rm {name}")
    swarm.change_leader()
    swarm.pass_seconds(40)
    assert names(swarm, kind) == ["shop_key"]


def test_unchanged_data_needs_no_copy(swarm, kind):
    swarm.shoal(RUN)
    swarm.pass_seconds(5)
    assert files_of(swarm, "shop_web-run") == files_of(swarm, "shop_web.")
    assert names(swarm, kind) == ["shop_key"]


def test_a_refused_command_leaves_no_copy(swarm, kind):
    write(kind, "new")
    assert "name the command" in swarm.shoal("stack run --detach web", fails=True)
    swarm.pass_seconds(40)
    assert names(swarm, kind) == ["shop_key"]
