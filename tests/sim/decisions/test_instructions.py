"""What a product's instructions say for Compose works, or is answered with Shoal's way."""

from pathlib import Path

import pytest

from shoal.cli.deployments import project
from shoal.cli.terminal import terminal_and_input
from shoal.client.connection import Client
from shoal.model.containers.container import RemoteManifest
from tests.doubles.engine import MemoryImages
from tests.sim.decisions.project import deploy, releases_of, service, write

DIGEST = f"sha256:{'a' * 64}"


def test_a_short_name_stands_for_the_containers_of_its_service(swarm, monkeypatch):
    deploy(swarm, web=service(1, deploy={"replicas": 2}))
    first, _ = (
        task["Status"]["ContainerStatus"]["ContainerID"]
        for task in sorted(swarm.get("/tasks"), key=lambda task: task["Slot"])
    )
    Path("src").mkdir()
    monkeypatch.chdir("src")
    asked, send = [], Client._send

    def note(_client, method, target, *rest):
        asked.append(target.partition("?")[0].partition("/containers/")[2])
        return send(method, target, *rest)

    monkeypatch.setattr(Client, "_send", note)
    for line, request in {
        "top web": f"{first}/top",
        "diff web": "shop_web/changes",
        "container inspect web": f"{first}/json",
        "kill -s HUP web": f"{first}/kill",
        "diff web.2": "shop_web.2/changes",
        "exec --index 2 web true": "shop_web.2/exec",
        "cp web:/a a": "shop_web/archive",
    }.items():
        # the simulation has no streams to containers
        swarm.shoal(line, fails=None)
        assert request in asked, line
    assert swarm.shoal("inspect web --format {{.Spec.Name}}") == "shop_web\n"


def test_a_service_stays_stopped_until_it_is_started(swarm, monkeypatch):
    deploy(swarm, web=service(1, deploy={"replicas": 2}))
    # the simulation can't inspect containers
    container, find = {"Mounts": [{"Type": "volume", "Destination": "/of/image"}]}, Client.find
    monkeypatch.setattr(
        Client, "find", lambda client, path: container if "/containers/" in path else find(client, path)
    )
    assert "would lose the volume at /of/image" in swarm.shoal("stop web", fails=True)
    container.clear()
    for _ in range(2):
        swarm.shoal("stop web")
        assert releases_of(swarm, "web") == []
        swarm.pass_seconds(10)
    swarm.shoal("start web")
    assert releases_of(swarm, "web") == [1, 1]
    swarm.journal.clear()
    swarm.shoal("restart web")
    assert sorted(swarm.journal) == ["+shop_web.1", "+shop_web.2", "-shop_web.1", "-shop_web.2"]


def test_the_verbs_of_compose_are_answered(swarm):
    for line, way in {"up -d": "shoal deploy", "down": "shoal stack rm", "pull": "shoal deploy"}.items():
        assert f"`{way}`" in swarm.shoal(line, fails=True)


@pytest.mark.parametrize(
    ("interactive", "detach", "sends"), [(None, None, True), (False, None, False), (None, True, False)]
)
def test_the_flag_of_compose_for_scripts_passes_the_input_on(interactive, detach, sends):
    given = {"tty": True, "no_tty": True, "interactive": interactive, "detach": detach}
    assert terminal_and_input(given) == (False, sends)


def test_the_flags_for_swap_reach_the_container(swarm):
    host = swarm.start("web", "--limit-memory 64m --memory-swap 32m --memory-swappiness 0")
    (limits,) = (container.config.more_limits for container in host.engine.list())
    assert (limits.memory_swap_bytes, limits.memory_swappiness) == (96 << 20, 0)
    swarm.shoal("service update --detach --memory-swap -1 web")
    assert "Swap:\t\tno limit" in swarm.shoal("service inspect --pretty web")


def test_a_published_image_is_built_only_with_a_warning(swarm, monkeypatch):
    async def published(*_):
        return RemoteManifest(digest=DIGEST, media_type="", platforms=())

    built = []
    monkeypatch.setattr(MemoryImages, "inspect_remote", published)
    monkeypatch.setattr(project, "build_images", lambda _client, builds: built.extend(builds) or frozenset())
    web = service(1, image="vendor/app:1.0", build=".")
    write(web=web | {"pull_policy": "always"})
    swarm.shoal("deploy")
    assert not built
    assert swarm.get("/services/shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].endswith(DIGEST)
    assert "replaces vendor/app:1.0" in deploy(swarm, web=web)
    assert [build.image for build in built] == ["vendor/app:1.0"]
