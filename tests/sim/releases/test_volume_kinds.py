"""What a volume holds decides how its services are updated and undone. These tests look at the containers."""

import json
import random
import re
from pathlib import Path

import pytest

from shoal.client.connection import Client
from shoal.core.data.volumes.kinds import decide_volume_kind
from shoal.model.deployments import DATABASE_PASSWORDS
from shoal.model.volumes.kinds import Sighting
from tests.seeds import further_seeds
from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import answers, deploy, outcomes, releases_of, service, site, watching

pytestmark = pytest.mark.usefixtures("images")

DATA = {"volumes": ["data:/data"], "restart": "always"}
SERVER_FILES, SQLITE = Sighting(server_directory=b"."), Sighting(database_file=b"./db.sqlite3")
FILES_LABEL, OTHER_LABEL = {"shoal.volume-kind": "data=files"}, {"shoal.volume-kind": "other"}


def web(release, flaw="", labels=None, deploy=None, **settings):
    found = site(release, flaw, deploy=deploy, **(DATA | settings))
    found["deploy"]["labels"] |= labels or {}
    return found


def worker(release, **settings):
    return service(release, **(DATA | settings))


def job(release):
    return worker(release, variables=["EXITS=yes"], restart="no")


def built(settings, release, build="."):
    Path("Dockerfile").write_text(f"release {release}")
    Path("Other").write_text(f"other {release}")
    return {key: value for key, value in settings.items() if key != "image"} | {"build": build}


def show(swarm, sighting=None, lock=""):
    for host in swarm.hosts.values():
        host.engine.volumes.stamps.databases["shop_data"] = sighting or Sighting()
        host.engine.volumes.stamps.locks["/data"] = lock


def kind(swarm):
    return decide_volume_kind(swarm.store.view, "shop_data").kind


def first_step(swarm, project):
    """Deploy, and return whether the first that happens to `web` is a start or a stop."""
    swarm.journal.clear()
    deploy(swarm, **project)
    return next(line[0] for line in swarm.journal if "shop_web" in line)


PROJECTS = {
    "a worker of its image": (lambda n: {"web": web(n), "worker": worker(n)}, "files"),
    "a worker of its build": (lambda n: {"web": built(web(n), n), "app": built(worker(n), n)}, "files"),
    "a worker that names its build": (
        lambda n: {"web": built(web(n), n) | {"image": "app"}, "worker": worker(n, image="app")}, "files"),
    "a job of its build": (lambda n: {"web": built(web(n), n), "job": built(job(n), n)}, "files"),
    "a job of its pulled image": (lambda n: {"web": web(n), "job": job(n)}, "other"),
    "a job without a restart policy": (
        lambda n: {"web": web(n), "job": {key: value for key, value in job(n).items() if key != "restart"}}, "other"),
    "replicas": (lambda n: {"web": web(n, deploy={"replicas": 2})}, "files"),
    "new tags": (lambda n: {"web": web(n, image=f"app:{n}"), "app": worker(n, image=f"app:{n}")}, "files"),
    "a label": (lambda n: {"web": web(n, labels=FILES_LABEL)}, "files"),
    "a reader's label": (
        lambda n: {"web": web(n), "proxy": service(1, volumes=["data:/srv:ro"], deploy={"labels": FILES_LABEL})},
        "files"),
    "alone": (lambda n: {"web": web(n)}, "other"),
    "another image": (lambda n: {"web": web(n), "worker": worker(n, image="alpine")}, "other"),
    "another build": (
        lambda n: {"web": built(web(n), n), "app": built(worker(n), n, {"context": ".", "dockerfile": "Other"})},
        "other"),
    "a reader": (lambda n: {"web": web(n), "worker": worker(n, volumes=["data:/data:ro"])}, "other"),
    "labels that disagree": (
        lambda n: {"web": web(n, labels=FILES_LABEL), "app": worker(n, deploy={"labels": OTHER_LABEL})},
        "other"),
    "a known image": (lambda n: {"web": web(n, image="redis:7"), "app": worker(n, image="redis:7")}, "database"),
}  # fmt: skip


@pytest.mark.parametrize("name", PROJECTS)
def test_only_a_site_with_files_starts_first(swarm, name):
    project, expected = PROJECTS[name]
    deploy(swarm, **project(1))
    assert kind(swarm) == expected
    with watching(swarm) as seen:
        assert first_step(swarm, project(2)) == ("+" if expected == "files" else "-")
    assert all(releases for _, releases in seen) is (expected == "files")
    assert expected in swarm.shoal("volume ls --swarm").split()


@pytest.mark.parametrize("before", [(), ("worker",)], ids=["added", "renamed"])
def test_the_whole_file_counts_although_the_site_is_written_first(swarm, before):
    deploy(swarm, web=built(web(1), 1), **{name: built(worker(1), 1) for name in before})
    swarm.journal.clear()
    printed = deploy(swarm, "--prune", web=built(web(2), 2), worker_2=built(worker(2, depends_on=["web"]), 2))
    assert next(line for line in swarm.journal if "shop_web" in line) == "+shop_web.1"
    assert "fails requests" not in printed
    assert "one writer" not in swarm.shoal("service scale shop_web=2")


@pytest.mark.parametrize(
    ("sighting", "lock", "labels", "expected"),
    [
        (SERVER_FILES, "", {}, "database"),
        (SERVER_FILES, "", FILES_LABEL, "database"),
        (SQLITE, "", {}, "files"),
        (SQLITE, "lock", {}, "other"),
        (None, "lock", FILES_LABEL, "files"),
    ],
)
def test_what_the_node_sees_now_counts(swarm, sighting, lock, labels, expected):
    deploy(swarm, web=web(1, labels=labels), worker=worker(1))
    show(swarm, sighting, lock)
    step = first_step(swarm, {"web": web(2, labels=labels), "worker": worker(2)})
    assert (kind(swarm), step) == (expected, "+" if expected == "files" else "-")
    assert decide_volume_kind(swarm.store.view, "shop_data").can_be_copied_live is (sighting is None)


def test_a_renamed_service_does_not_share_with_its_former_self(swarm):
    deploy(swarm, wiki=worker(1))
    spec = swarm.get("/services/shop_wiki")["Spec"]
    swarm.pass_seconds(60)
    Client().post("/services/create", spec | {"Name": "shop_pages"})
    assert releases_of(swarm, "pages") == []
    assert kind(swarm) == "other"


def test_a_volume_for_temporary_files_costs_no_request_and_ties_to_no_host(swarm):
    deploy(swarm, web=web(1, volumes=["/tmp"]))
    (home,) = swarm.places("shop_web")
    for run in home.engine.runs.values():
        home.volumes.rows[run.config.mounts[0].source] = [1]
    swarm.pass_seconds(6)
    assert first_step(swarm, {"web": web(2, volumes=["/tmp"])}) == "+"
    assert not swarm.store.view.service_named("shop_web").spec.task_template.container_spec.mounts[0].source


def test_a_hotfix_asks_the_node_too(swarm):
    deploy(swarm, web=web(1), worker=worker(1))
    show(swarm, lock="lock")
    swarm.journal.clear()
    swarm.shoal("service update --env-add HOTFIX=1 shop_web")
    assert swarm.journal[0] == "-shop_web.1"


def test_the_locks_of_one_upload_after_another_change_nothing(swarm):
    deploy(swarm, web=web(1), worker=worker(1))
    loop = swarm.world.loop

    async def held_locks(_mounts):
        return frozenset([f"upload {loop.now // 3}"])

    for host in swarm.hosts.values():
        host.engine.volumes.stamps.held_locks = held_locks
    assert first_step(swarm, {"web": web(2), "worker": worker(2)}) == "+"


def test_a_lock_is_forgotten_only_once_the_tasks_have_run_without_it(swarm):
    show(swarm, lock="lock")
    deploy(swarm, web=web(1), worker=worker(1))
    deploy(swarm, web=web(2), worker=worker(2))
    show(swarm)
    assert first_step(swarm, {"web": web(3), "worker": worker(3)}) == "-"
    swarm.until(lambda: kind(swarm) == "files", 130)


@pytest.mark.parametrize(
    "settings",
    [
        {"update_config": {"order": "start-first"}},
        {"rollback_config": {"order": "start-first"}},
        {"replicas": 2},
        {"labels": {"shoal.update.strategy": "blue-green"}},
    ],
)
@pytest.mark.parametrize("image", ["postgres", "my-own"])
def test_two_servers_never_get_one_volume(swarm, image, settings):
    deploy(swarm, db=worker(1, image=image))
    show(swarm, SERVER_FILES if image == "my-own" else None)
    swarm.journal.clear()
    assert "holds a database" in deploy(swarm, db=worker(2, image=image, deploy=settings), fails=True)
    for flags in ("--update-order start-first", "--replicas 2"):
        assert "holds a database" in swarm.shoal(f"service update {flags} shop_db", fails=True)
    assert not swarm.journal


def test_a_stored_start_first_does_not_outlast_the_servers_files(swarm):
    hasty = {"update_config": {"order": "start-first"}, "rollback_config": {"order": "start-first"}}
    for release in (1, 2):
        deploy(swarm, db=worker(release, deploy=hasty))
    show(swarm, SERVER_FILES)
    assert "holds a database" in swarm.shoal("service update --force shop_db", fails=True)
    swarm.shoal("service update --label-add note=harmless --env-rm NOTHING shop_db")
    swarm.journal.clear()
    swarm.shoal("service rollback --to 1 shop_db")
    assert swarm.journal == ["-shop_db.1", "+shop_db.1"]


def test_a_servers_socket_is_no_database(swarm):
    db = service(1, image="postgres", restart="always", volumes=["data:/var/run/postgresql"])
    deploy(swarm, db=db, web=web(1, deploy={"update_config": {"order": "start-first"}}))
    assert kind(swarm) == "other"


@pytest.mark.parametrize(("text", "error"), [("data=file", "no kind of volume"), ("dta=files", "doesn't mount dta")])
def test_a_misspelt_label_is_refused(swarm, text, error):
    assert error in deploy(swarm, web=web(1, labels={"shoal.volume-kind": text}), fails=True)


def test_a_site_that_loses_requests_is_told_once_and_the_label_helps(swarm):
    printed = [deploy(swarm, web=web(release), db=worker(release, volumes=[])) for release in (1, 2, 3)]
    assert [text.count('shoal.volume-kind: "data=files"') for text in printed] == [0, 1, 0]
    assert first_step(swarm, {"web": web(4, labels=FILES_LABEL)}) == "+"


@pytest.mark.parametrize(
    ("project", "sighting", "returns"),
    [
        (lambda n, flaw: {"web": web(n, flaw, image=f"app:{n}"), "app": worker(n, image=f"app:{n}")}, None, True),
        (lambda n, flaw: {"web": web(n, flaw)}, SQLITE, True),
        (lambda n, flaw: {"web": built(web(n, flaw), n)}, SQLITE, True),
        (lambda n, flaw: {"web": web(n, flaw, image=f"wiki:{n}")}, SQLITE, False),
        (lambda n, flaw: {"web": built(web(n, flaw), n)}, SERVER_FILES, False),
    ],
    ids=["files", "other, same image", "other, own build", "other, pulled", "database"],
)
def test_a_release_that_answers_500(swarm, project, sighting, returns):
    show(swarm, sighting)
    deploy(swarm, **project(1, ""))
    deploy(swarm, **project(2, "status:500"), fails=True)
    assert answers(swarm) == [1 if returns else 2]
    assert outcomes(swarm) == ["live", "undone" if returns else "failed"]


def test_a_release_that_is_still_on_trial_comes_back_too(swarm):
    def project(release, flaw=""):
        cloud = web(release, deploy={"update_config": {"monitor": "30s"}})
        cloud["environment"].append("UPGRADES=yes")
        return {"web": cloud, "other": service(release, flaw, restart="always")}

    deploy(swarm, **project(1))
    deploy(swarm, **project(2, "crash:3"), fails=True)
    assert answers(swarm) == [2]


@pytest.mark.parametrize("has_worker", [True, False], ids=["starts first", "stops first"])
def test_an_undo_stops_when_the_earlier_release_refuses_to_start(swarm, has_worker):
    def project(release, flaw=""):
        cloud = web(release, volumes=["data:/data"], depends_on=["cache"] if flaw else [])
        cloud["environment"].append("UPGRADES=yes")
        other = site(release, flaw, restart="always")
        other["deploy"]["labels"]["shoal.https"] = "other.localhost"
        cron = {"cron": worker(release)} if has_worker else {}
        return {"web": cloud, "other": other, **cron, **({"cache": service(release, restart="always")} if flaw else {})}

    deploy(swarm, **project(1))
    printed = deploy(swarm, **project(2, "status:500"), fails=True)
    assert "the earlier one doesn't start any more" in printed
    for _ in range(2):
        running = [releases_of(swarm, name) for name in ("web", "cache", "cron", "other")]
        assert running == [[2], [2], [2] * has_worker, [1]]
        (home,) = swarm.places("shop_web")
        swarm.reboot(home)
        swarm.pass_seconds(60)
    assert outcomes(swarm) == ["live", "failed"]
    assert any(each.needs_person for each in swarm.findings())
    deploy(swarm, **project(3))


@pytest.mark.parametrize(("sighting", "is_harmful"), [(SQLITE, False), (SERVER_FILES, True)])
def test_going_back_is_harmful_only_where_an_undo_would_not(swarm, sighting, is_harmful):
    show(swarm, sighting)
    for release in (1, 2):
        deploy(swarm, web=built(web(release), release))
    assert ("--accept " in swarm.shoal("rollback --dry-run", fails=None)) is is_harmful


def test_a_rollback_that_leaves_a_server_out_is_not_called_undone(swarm):
    for release in (1, 2):
        deploy(swarm, web=web(release), worker=worker(release))
    swarm.shoal("rollback --leave-out shop_worker")
    assert outcomes(swarm) == ["live", "live", "live"]


@pytest.mark.parametrize("is_removed", [True, False])
def test_a_rollback_returns_a_service_to_where_its_volume_is_now(swarm, is_removed):
    proxy = service(1, restart="always", volumes=["data:/srv:ro"])
    deploy(swarm, web=web(1), proxy=proxy, worker=worker(1))
    (former,) = swarm.places("shop_worker")
    deploy(
        swarm,
        "--prune --accept-losses",
        web=web(1),
        proxy=proxy,
        **({} if is_removed else {"worker": worker(1, volumes=[])}),
    )
    target = next(host for host in swarm.hosts.values() if host is not former)
    swarm.shoal(f"volume move shop_data {target.name}")
    swarm.shoal("rollback --accept-losses")
    assert swarm.places("shop_worker") == swarm.places("shop_web") == [target]


def test_data_that_only_the_swarm_has_backed_up_needs_no_person_once_its_stack_is_gone(swarm):
    swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
    swarm.shoal("swarm update --backup-repository backups")
    deploy(swarm, web=web(1))
    swarm.shoal("stack rm shop")
    swarm.pass_seconds(120)
    assert not [each for each in swarm.findings() if each.kind == "backup-ended"]


def test_removing_one_of_several_users_loses_nothing(swarm):
    deploy(swarm, web=web(1), worker=worker(1))
    swarm.places("shop_web")[0].volumes.rows["shop_data"] = [1]
    assert "lose" not in deploy(swarm, "--dry-run --prune", web=web(1))
    successor = worker(1, volumes=["/srv/new:/data"])
    assert "would lose" in deploy(swarm, "--dry-run --prune", web=web(1), jobs=successor, fails=None)


@pytest.mark.parametrize(
    ("replicas", "flags", "is_read_only"), [(2, "", False), (1, "", True), (1, "--with-volumes", False)]
)
def test_a_one_off_task_writes_only_to_files(swarm, replicas, flags, is_read_only):
    deploy(swarm, web=web(1, deploy={"replicas": replicas}))
    swarm.shoal(f"service run --detach {flags} shop_web true")
    home = swarm.places("shop_web")[0]
    (run,) = swarm.until(lambda: [run for run in home.engine.runs.values() if "-run-" in slot_of(run)])
    assert [(mount.source, mount.read_only) for mount in run.config.mounts] == [("shop_data", is_read_only)]


@pytest.mark.parametrize("seed", [1, 2, *further_seeds(3, 21, new_count=2)])
def test_random_histories_with_volumes_of_every_kind(swarm, seed):
    """The rules: a database or SQLite never has two tasks, uploads never cost the site, and "undone" is true."""
    chance, shared = random.Random(seed), []
    swarm.promote("h2", "h3")
    for host in swarm.hosts.values():
        host.engine.volumes.stamps.databases = {"shop_rows": SERVER_FILES, "shop_pages": SQLITE}

    def note_start(run):
        name = slot_of(run).removeprefix("shop_").partition(".")[0]
        if name in ("db", "wiki") and len(releases_of(swarm, name)) > 1:
            shared.append(name)

    def write(release, flaws):
        tags = {name: f"{name}:{chance.choice((1, release))}" for name in ("db", "wiki")}
        services = {
            "web": built(web(release, flaws.get("web", ""), deploy={"replicas": 1 + seed % 2}), release),
            "worker": built(worker(release, flaw=flaws.get("worker", "")), release),
            "db": worker(release, flaw=flaws.get("db", ""), image=tags["db"], volumes=["rows:/data"]),
            "wiki": worker(
                release, flaw=flaws.get("wiki", ""), image=tags["wiki"], volumes=["pages:/data"], expose=[80]
            ),
        }
        services["wiki"]["environment"].append("PORT=80")
        volumes = {"data": {}, "rows": {}, "pages": {}}
        Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": services, "volumes": volumes}))

    def running():
        return {name: set(releases_of(swarm, name)) for name in ("web", "worker", "db", "wiki")}

    swarm.world.witness.started = note_start
    write(1, {})
    swarm.shoal("deploy --resolve-image never")
    for release in range(2, 8):
        culprit = chance.choice((None, None, "web", "web", "worker", "db", "wiki"))
        flaw = chance.choice(("status:500", "crash:0.3")) if culprit == "web" else "crash:2"
        before = running()
        write(release, {culprit: flaw})
        with watching(swarm) as seen:
            swarm.shoal("deploy --resolve-image never --accept-losses", fails=bool(culprit))
        swarm.pass_seconds(3)
        after = running()
        assert flaw == "crash:0.3" or all(releases for _, releases in seen)
        assert after["web"] == after["worker"] == (before["web"] if culprit else {release})
        assert (outcomes(swarm)[-1] == "undone") is (after == before)
        swarm.shoal(f"service update --force shop_{chance.choice(('db', 'wiki', 'web'))}")
        if chance.random() < 0.3:
            swarm.change_leader()
    assert not shared


def postgres(image):
    return worker(1, image=image, volumes=["data:/var/lib/postgresql/data"])


def test_an_image_that_cannot_open_the_files_is_refused_while_the_server_runs(swarm):
    deploy(swarm, db=postgres("postgres:15"))
    show(swarm, Sighting(server_directory=b".", server_version="15"))
    swarm.journal.clear()
    assert "can't open the files of version 15" in deploy(swarm, fails=True, db=postgres("postgres:17"))
    assert "upgrade by a dump" in deploy(swarm, "--prune", fails=True, renamed=postgres("postgres:17"))
    assert "can't open" in swarm.shoal("service update --image postgres:17 shop_db", fails=True)
    assert not swarm.journal
    deploy(swarm, db=postgres("postgres:15.9"))
    deploy(swarm, db=postgres("pgautoupgrade/pgautoupgrade:17"))


def test_an_image_whose_tag_lies_starts_again_after_a_scaling_to_zero(swarm):
    deploy(swarm, db=postgres("postgres:17"))
    show(swarm, Sighting(server_directory=b".", server_version="15"))
    swarm.shoal("service scale shop_db=0")
    swarm.shoal("service scale shop_db=1")


def test_a_dump_still_upgrades_a_database(swarm):
    deploy(swarm, db=postgres("postgres:15"))
    show(swarm, Sighting(server_directory=b".", server_version="15"))
    swarm.shoal("service scale shop_db=0")
    swarm.shoal("service update --image postgres:17 shop_db")
    assert "can't open" in swarm.shoal("service scale shop_db=1", fails=True)
    show(swarm, Sighting(server_directory=b".", server_version="17"))
    deploy(swarm, db=postgres("postgres:17"))


@pytest.mark.parametrize("variable", ["POSTGRES_PASSWORD", "NOTE"])
def test_a_new_password_for_a_database_with_files_is_harmful(swarm, variable):
    def database(value, volume="data"):
        settings = {"image": "postgres", "volumes": [f"{volume}:/data"]}
        return worker(1, variables=[f"{variable}={value}", "POSTGRES_USER=shop"], **settings)

    is_password = variable == "POSTGRES_PASSWORD"
    deploy(swarm, db=database("first-value"))
    show(swarm, Sighting(is_unwritten=True))
    deploy(swarm, db=database("second-value"))
    show(swarm, SERVER_FILES)
    printed = deploy(swarm, fails=is_password, db=database("third-value"))
    assert ("shoal exec -it shop_db psql -U shop" in printed) is is_password
    assert "third-value" not in printed
    deploy(swarm, " ".join(re.findall(r"--accept login-goes\S+\w", printed)), db=database("third-value"))


def with_password(value):
    return postgres("postgres:17") | {"environment": {"POSTGRES_PASSWORD": value, "STOPS_IN": "0.1"}}


@pytest.mark.parametrize("removal", ["stack rm", "pruning"])
def test_a_volume_keeps_its_password_when_its_server_is_removed(swarm, removal):
    deploy(swarm, db=with_password("first-value"))
    show(swarm, SERVER_FILES)
    if removal == "pruning":
        deploy(swarm, "--accept-losses", web=worker(1, volumes=[]))
    else:
        swarm.shoal("stack rm shop")
    swarm.pass_seconds(120)
    printed = deploy(swarm, fails=True, db=with_password("second-value"))
    assert ("shop_data is from an earlier deployment" in printed, "-value" in printed) == (True, False)
    deploy(swarm, "--dry-run", db=with_password("first-value"))
    deploy(swarm, re.findall(r"--accept login-goes\S+\w", printed)[0], db=with_password("second-value"))


def test_a_password_that_was_changed_by_hand_counts_after_a_removal(swarm):
    deploy(swarm, db=with_password("first-value"))
    show(swarm, SERVER_FILES)
    swarm.shoal("service update --env-add POSTGRES_PASSWORD=second-value shop_db")
    swarm.shoal("stack rm shop")
    deploy(swarm, fails=True, db=with_password("first-value"))
    deploy(swarm, db=with_password("second-value"))


@pytest.mark.parametrize("is_with_stack", [True, False])
def test_a_password_goes_with_its_volume(swarm, is_with_stack):
    deploy(swarm, db=with_password("first-value"))
    show(swarm, SERVER_FILES)
    (home,) = swarm.places("shop_db")
    if is_with_stack:
        swarm.shoal("stack rm --volumes --force shop")
        assert not DATABASE_PASSWORDS.all(swarm.store.view)
    else:
        swarm.shoal("stack rm --wait shop")
        swarm.shoal(f"volume rm --node {home.name} shop_data")
        swarm.pass_seconds(1)
    deploy(swarm, db=with_password("second-value"))


def test_new_data_that_no_backup_can_save_is_harmful_once(swarm):
    def deploy_media(release, flags="", fails=False, **labels):
        options = {"type": "nfs", "o": "addr=10.0.0.9", "device": ":/media"}
        services = {"web": worker(release, deploy={"labels": labels})}
        project = {"name": "shop", "services": services, "volumes": {"data": {"driver_opts": options}}}
        Path("compose.yaml").write_text(json.dumps(project))
        return swarm.shoal(f"deploy --resolve-image never {flags}", fails=fails)

    swarm.database(is_backed_up=True)
    swarm.shoal("swarm update --backup-repository backups")
    printed = deploy_media(1, fails=True)
    assert "list /data in the label shoal.backup.skip" in printed
    deploy_media(1, "--dry-run", **{"shoal.backup.skip": "/data"})
    deploy_media(1, re.findall(r"--accept protection-ends\S+\w", printed)[0])
    deploy_media(2)


@pytest.mark.parametrize(
    ("name", "changed", "is_harmful"),
    [
        ("db", {"PGDATA": "/var/lib/postgresql/data/pgdata"}, True),
        ("db", {"PGDATA": "/var/lib/postgresql/data/"}, False),
        ("db", {"POSTGRES_USER": "shop"}, True),
        ("db", {"POSTGRES_USER": "postgres"}, False),
        ("db", {"POSTGRES_DB": "store"}, True),
        ("renamed", {"POSTGRES_PASSWORD": "second-value"}, True),
        ("renamed", {}, False),
    ],
)
def test_what_a_database_with_files_would_ignore_or_start_empty_for_is_harmful(swarm, name, changed, is_harmful):
    def database(**changes):
        variables = {"POSTGRES_DB": "shop", "POSTGRES_PASSWORD": "first-value"} | changes
        return postgres("postgres:17") | {"environment": variables | {"STOPS_IN": "0.1"}}

    deploy(swarm, db=database())
    show(swarm, SERVER_FILES)
    deploy(swarm, fails=is_harmful, **{name: database(**changed)})


@pytest.mark.parametrize(("image", "is_harmful"), [("redis:7", True), ("busybox", False)])
def test_the_empty_volume_of_a_redis_is_not_unwritten(swarm, image, is_harmful):
    deploy(swarm, queue=worker(1, image=image))
    show(swarm, Sighting(is_unwritten=True))
    deploy(swarm, fails=is_harmful, queue=worker(1, image=image, volumes=[]))


def test_another_subpath_hides_the_data(swarm):
    deploy(swarm, web=worker(1))
    show(swarm, SERVER_FILES)
    mount = {"type": "volume", "source": "data", "target": "/data", "volume": {"subpath": "media"}}
    assert "another subpath" in deploy(swarm, fails=True, web=worker(1, volumes=[mount]))


def test_a_databases_secret_only_changes_if_a_person_says_so(swarm):
    Path("key").write_text("first-value")
    database = postgres("postgres:17") | {"secrets": ["key"]}
    database["environment"] += ["POSTGRES_PASSWORD_FILE=/run/secrets/key"]
    deploy(swarm, db=database)
    show(swarm, SERVER_FILES)
    deploy(swarm, db=database)
    Path("key").write_text("first-value\n")
    swarm.shoal("secret update shop_key key")
    Path("key").write_text("second-value")
    assert "psql -U postgres" in swarm.shoal("secret update shop_key key", fails=True)
    swarm.shoal("secret update --accept-losses shop_key key")
