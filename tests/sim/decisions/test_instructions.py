"""What a product's instructions say for Compose works, or is answered with Shoal's way."""

import os
from pathlib import Path

import pytest

from shoal.cli.deployments import project
from shoal.cli.services.sending import ResolvedImage
from shoal.cli.terminal import terminal_and_input
from shoal.client.connection import Client, RemoteError
from shoal.model.containers.container import RemoteManifest
from tests.doubles.engine import MemoryImages
from tests.doubles.lookups import RESOLVE_IMAGES, for_each_image
from tests.sim.decisions.project import DATA, at_request, deploy, releases_of, service, write
from tests.sim.decisions.shared_storage import ON_WORKERS
from tests.unit.compose.test_recipes import recipe_file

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


def test_a_service_stays_stopped_until_it_is_started(swarm):
    deploy(swarm, web=service(1, deploy={"replicas": 2}))
    for _ in range(2):
        swarm.shoal("stop web")
        assert releases_of(swarm, "web") == []
        swarm.pass_seconds(10)
    swarm.shoal("start web")
    assert releases_of(swarm, "web") == [1, 1]
    swarm.journal.clear()
    swarm.shoal("restart web")
    assert sorted(swarm.journal) == ["+shop_web.1", "+shop_web.2", "-shop_web.1", "-shop_web.2"]


@pytest.fixture
def without_inspection(monkeypatch):
    """The simulation can't inspect containers."""
    find = Client.find
    monkeypatch.setattr(Client, "find", lambda client, path: None if "/containers/" in path else find(client, path))


@pytest.mark.usefixtures("without_inspection")
def test_stop_succeeds_only_if_nothing_runs_any_more(swarm):
    database = {"image": "busybox", "environment": ["STOPS_IN=8"], "deploy": {"placement": ON_WORKERS}, **DATA}
    deploy(swarm, db=database, report=service(1, deploy={"labels": {"shoal.schedule": "@daily"}}))
    assert "has a schedule" in swarm.shoal("stop report db", fails=True)
    assert swarm.places("shop_db") == []
    swarm.shoal("start db")
    (host,) = swarm.places("shop_db")
    swarm.cut_off(host)
    for _ in range(2):
        assert f"may still run on node {host.name}" in swarm.shoal("stop db", fails=True)


@pytest.mark.usefixtures("without_inspection")
def test_start_never_waits_for_a_stopped_dependency(swarm):
    deploy(swarm, db=service(1), web=service(1, depends_on={"db": {"condition": "service_healthy"}}))
    swarm.shoal("stop web db")
    swarm.shoal("start web db")
    assert releases_of(swarm, "web") == [1]
    swarm.shoal("stop web db")
    assert "shop_db" in swarm.shoal("start web", fails=True)


@pytest.mark.usefixtures("without_inspection")
@pytest.mark.parametrize("policy", [{}, {"restart": "no"}])
def test_stop_leaves_a_completed_migration_completed(swarm, policy):
    awaited = {"migrate": {"condition": "service_completed_successfully"}}
    deploy(swarm, migrate=service(1, "", ["EXITS=yes"], **policy), web=service(1, depends_on=awaited))
    swarm.shoal("stop migrate web")
    swarm.journal.clear()
    swarm.shoal("start web")
    assert swarm.journal == ["+shop_web.1"]


@pytest.mark.usefixtures("without_inspection")
def test_start_takes_no_earlier_rollback_for_its_own_failure(swarm):
    for release in (1, 2):
        deploy(swarm, web=service(release, restart="always"))
    swarm.shoal("rollback")
    for line in ("start web", "stop web", "start web"):
        swarm.shoal(line)
    assert releases_of(swarm, "web") == [1]


def test_restart_and_rm_take_no_files_away(swarm):
    deploy(swarm, one=service(1, volumes=["/data"]))
    swarm.journal.clear()
    with at_request("DELETE ", lambda: pytest.fail("a container was to be removed")):
        assert "shoal stop" in swarm.shoal("rm -f -v one")
        swarm.shoal("rm one", fails=True)
    assert swarm.journal == []
    swarm.shoal("restart one")


def test_each_service_gets_the_version_that_its_policy_means(swarm, monkeypatch):
    def resolve(_client, image, *_, **__):
        return ResolvedImage(image if "@" in image else f"{image}@{newest}")

    monkeypatch.setattr(RESOLVE_IMAGES, for_each_image(resolve))
    kept, newest = service(1, pull_policy="missing", restart="always"), DIGEST
    write(edge=service(1, pull_policy="always"), web=kept)
    swarm.shoal("deploy")
    newest, step = DIGEST.replace("aa", "bb"), {"command": "migrate", "environment": {"EXITS": "yes"}}
    write(edge=service(1, pull_policy="always"), web=kept | {"pre_start": [step]}, worker=kept)
    for _ in range(2):
        swarm.shoal("deploy")
        specs = [found["Spec"] for found in swarm.get("/services")]
        assert [spec["Name"] for spec in specs if newest in spec["TaskTemplate"]["ContainerSpec"]["Image"]] == [
            "shop_edge"
        ]


@pytest.mark.parametrize(
    "text", ["services: {db: {image: good, pull_policy: missing}}", recipe_file()], ids=["policy", "recipe"]
)
def test_a_manager_that_fails_has_not_said_that_an_image_is_missing(swarm, monkeypatch, text):
    def post_while_failing(client, path, *rest):
        if "/distribution/" in path:
            raise RemoteError("the manager is starting", 503)
        return post(client, path, *rest)

    post = Client.post
    monkeypatch.setattr(Client, "post", post_while_failing)
    Path("compose.yaml").write_text(text)
    assert "the manager is starting" in swarm.shoal("deploy", fails=True)
    assert swarm.get("/services") == []


def test_the_verbs_of_compose_are_answered(swarm):
    for line, way in {"up -d": "shoal deploy", "down": "shoal stack rm", "pull": "shoal deploy"}.items():
        assert f"`{way}`" in swarm.shoal(line, fails=True)


@pytest.mark.parametrize(
    ("interactive", "detach", "sends"), [(None, None, True), (False, None, False), (None, True, False)]
)
def test_the_flag_of_compose_for_scripts_passes_the_input_on(interactive, detach, sends):
    given = {"tty": True, "no_tty": True, "interactive": interactive, "detach": detach}
    assert terminal_and_input(given) == (False, sends)


@pytest.mark.parametrize("data", [b"", b"insert"])
@pytest.mark.parametrize("is_pipe", [True, False])
def test_input_that_is_not_passed_on_gets_a_warning(tmp_path, monkeypatch, capsys, is_pipe, data):
    (tmp_path / "dump").write_bytes(data)
    reading, writing = os.pipe()
    os.write(writing, data)
    os.close(writing)
    given = {"tty": None, "no_tty": None, "interactive": None, "detach": None}
    with os.fdopen(reading) as pipe, (tmp_path / "dump").open() as file:
        monkeypatch.setattr("sys.stdin", pipe if is_pipe else file)
        for flags, warns in (({}, bool(data)), ({"no_tty": True}, False), ({"interactive": False}, False)):
            terminal_and_input(given | flags)
            assert ("-T passes it on" in capsys.readouterr().err) == warns


def test_closed_input_is_not_read(monkeypatch):
    monkeypatch.setattr("sys.stdin", None)
    assert terminal_and_input({"tty": None, "no_tty": True, "interactive": None, "detach": None}) == (False, False)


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


def test_a_command_for_one_container_names_the_one_for_a_project(swarm):
    for line, way in {"logs -f": "stack logs", "logs web db": "stack logs", "ps web": "service ps"}.items():
        assert f"`shoal {way}`" in swarm.shoal(line, fails=True)
