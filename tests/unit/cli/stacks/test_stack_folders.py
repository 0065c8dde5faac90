"""Folders of bind mounts on nodes with separate disks: where they are created, and that they are created only once."""

import secrets

import pytest

from shoal.core.data.volumes.relative_folders import plan_folder_record
from shoal.core.data.volumes.sharing import mounts_of
from shoal.errors import Unavailable
from shoal.model.actions import PatchTask, Replace
from shoal.model.base import replace
from shoal.model.deployments import STACK_FOLDERS
from shoal.model.objects import TaskStatus
from shoal.model.relay import PathsFound
from shoal.model.states import Availability, NodeState, TaskState

ACCEPT = ("--accept-losses",)
DB = "db: {image: good, volumes: ['/srv/db:/data']}"


class Disks:
    """The paths of each node. As the engine does, a task creates what it may, and is rejected for what is missing."""

    def __init__(self, swarm, monkeypatch):
        self.swarm, self.paths, self.devices = swarm, {"n1": set(), "n2": set(), "n3": set()}, {}
        work = swarm.work
        monkeypatch.setattr(swarm, "work", lambda: self._prepare() | work())
        monkeypatch.setattr(swarm.daemon.the_manager.remote_containers, "find_paths", self._find)
        # the last upload of each mount, by its name in the project
        self.uploads = {}
        monkeypatch.setattr("shoal.cli.stacks.project_files.uploads._upload", self._upload)
        monkeypatch.setattr("shoal.api.endpoints.project_files.holders", lambda *_: True)
        for node in swarm.view.nodes():
            swarm.apply(Replace(object=replace(node, volumes=())))

    def _upload(self, _client, _stack, upload):
        self.uploads[upload.files.name] = upload
        return f"shop-files@sha256:{secrets.token_hex(32)}"

    async def _find(self, node_id, paths):
        if node_id in self.swarm.silent:
            raise Unavailable("no answer")
        return PathsFound(paths=tuple(self.paths[node_id].intersection(paths)), devices=self.devices.get(node_id, ()))

    def _prepare(self):
        swarm = self.swarm
        for task in list(swarm.tables.tasks.rows.values()):
            if task.status.state != TaskState.PREPARING or task.node_id in swarm.silent:
                continue
            spec, node = swarm.view.revision_of(task).spec, swarm.node(task.node_id)
            missing = [each for each in mounts_of(spec, "bind") if each.source not in self.paths[node.id]]
            if all(each.bind_options and each.bind_options.create_mountpoint for each in missing):
                self.paths[node.id].update(each.source for each in missing)
                volumes = {*(node.volumes or ()), *(each.source for each in mounts_of(spec, "volume"))}
                swarm.apply(Replace(object=replace(node, volumes=None if node.volumes is None else tuple(volumes))))
            else:
                status = TaskStatus(state=TaskState.REJECTED, err="bind source path does not exist")
                swarm.apply(PatchTask(id=task.id, status=status))
        return False

    def having(self, path):
        return sorted(node_id for node_id, paths in self.paths.items() if path in paths)


@pytest.fixture
def disks(swarm, monkeypatch):
    return Disks(swarm, monkeypatch)


def file(*services):
    return "services:\n" + "".join(f"  {each}\n" for each in services) + "volumes: {v: }\n"


def deploy(swarm, *services, flags=()):
    done = swarm.stack("deploy", file(*services), "--resolve-image", "never", *flags)
    swarm.pass_seconds(60)
    return done


def nodes(swarm, *names):
    return sorted(task.node_id for name in names for task in swarm.running(swarm.id_of(f"shop_{name}")))


def on(node, service=DB):
    return service.removesuffix("}") + f", deploy: {{placement: {{constraints: [node.hostname{node}]}}}}}}"


def test_services_that_share_data_get_one_node(swarm, disks):
    services = (
        "web: {image: good, volumes: ['/srv/app/static:/static:ro'], deploy: {replicas: 2}}",
        "app: {image: good, volumes: ['/srv/app:/app', 'v:/v'], depends_on: [init]}",
        on("!=n1", "init: {image: good, volumes: ['v:/v']}"),
        "other: {image: good, deploy: {replicas: 3}}",
    )
    planned = swarm.stack("plan", file(*services))
    assert (planned.code, "+ folder /srv/app is created on node n2" in planned.out) == (0, True)
    assert "Creating folder /srv/app on node n2" in deploy(swarm, *services).out
    assert nodes(swarm, "web", "app", "init") == ["n2"] * 4
    assert len(set(nodes(swarm, "other"))) > 1
    assert "0 to create, 0 to update" in swarm.stack("plan", file(*services)).out


@pytest.mark.parametrize("away", ["down", "removed"])
def test_a_folder_is_not_created_again_while_its_node_is_away(swarm, disks, away):
    deploy(swarm, DB)
    swarm.set_state("n1", NodeState.DOWN)
    if away == "removed":
        swarm.remove_node("n1")
    swarm.pass_seconds(600)
    assert "waits for node n1" in swarm.wanted(swarm.id_of("shop_db"))[-1].status.err
    if away == "removed":
        assert "/srv/db no longer exists on any node, and is created empty" in deploy(swarm, DB).err
        assert "the data is on node n1" in swarm.running(swarm.id_of("shop_db"))[0].data_notice
        return
    assert "its data is on node n1" in deploy(swarm, DB.replace("good", "next")).err
    assert swarm.shoal("service", "rollback", "--detach", *ACCEPT, "shop_db").code == 0
    swarm.pass_seconds(60)
    swarm.shoal("service", "rm", "shop_db")
    deploy(swarm, DB)
    assert disks.having("/srv/db") == ["n1"]
    swarm.set_availability("n1", Availability.ACTIVE)
    swarm.set_state("n1", NodeState.READY)
    swarm.pass_seconds(60)
    assert nodes(swarm, "db") == ["n1"]


def test_a_service_that_was_let_go_stays_with_its_newer_data(swarm, disks):
    deploy(swarm, DB)
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.shoal("service", "update", "--detach", "--no-resolve-image", "--stateful=false", "shop_db")
    swarm.pass_seconds(60)
    swarm.set_availability("n1", Availability.ACTIVE)
    deploy(swarm, DB.replace("good", "next"), flags=ACCEPT)
    assert nodes(swarm, "db") == ["n2"]
    assert swarm.service(swarm.id_of("shop_db")).spec.labels["shoal.home"] == "n2"


def test_services_go_to_the_node_that_has_their_files_at_the_first_try(swarm, disks):
    disks.paths["n3"] |= {"/srv/db", "/etc/app.conf"}
    deploy(swarm, DB, "app: {image: good, restart: 'no', volumes: ['/etc/app.conf:/app.conf:ro', '/srv/logs:/logs']}")
    assert nodes(swarm, "db", "app") == ["n3", "n3"]
    assert disks.having("/srv/db") == disks.having("/srv/logs") == ["n3"]


@pytest.mark.parametrize("holders", [("n1", "n2", "n3"), ("n2", "n3")])
def test_shared_storage_ties_nothing_and_is_never_created(swarm, disks, holders):
    for node_id in holders:
        disks.paths[node_id].add("/srv/db")
    deploy(swarm, DB)
    swarm.set_state(nodes(swarm, "db")[0], NodeState.DOWN)
    swarm.pass_seconds(120)
    assert "shoal.home" not in swarm.service(swarm.id_of("shop_db")).spec.labels
    assert (len(nodes(swarm, "db")), disks.having("/srv/db")) == (1, list(holders))


def test_a_service_moves_only_with_its_folder(swarm, disks):
    deploy(swarm, DB)
    refused = deploy(swarm, on("==n2"))
    assert "/srv/db exists on n1, but not on a node where the service may run: copy it there" in refused.err
    swarm.set_state("n1", NodeState.DOWN)
    assert "/srv/db is on n1, which doesn't answer" in deploy(swarm, on("==n2")).err
    assert disks.having("/srv/db") == ["n1"]
    swarm.set_state("n1", NodeState.READY)
    disks.paths["n2"].add("/srv/db")
    assert (deploy(swarm, on("==n2")).code, nodes(swarm, "db")) == (0, ["n2"])
    assert not swarm.running(swarm.id_of("shop_db"))[0].data_notice


def test_a_service_follows_a_folder_that_was_moved(swarm, disks):
    deploy(swarm, DB)
    disks.paths["n1"], disks.paths["n3"] = set(), {"/srv/db"}
    deploy(swarm, DB)
    assert nodes(swarm, "db") == disks.having("/srv/db") == ["n3"]
    assert swarm.shoal("service", "rollback", "shop_db").code == 0
    assert swarm.shoal("service", "update", "--no-resolve-image", "--force", "shop_db").code == 0
    assert nodes(swarm, "db") == disks.having("/srv/db") == ["n3"]


def test_a_service_that_is_given_another_home_says_that_its_data_stays_behind(swarm, disks):
    deploy(swarm, DB)
    moved = swarm.shoal("service", "update", "--no-resolve-image", "--force", "--home", "n2", "shop_db")
    assert (nodes(swarm, "db"), "the data is on node n1" in moved.err) == (["n2"], True)


def test_a_new_mount_does_not_take_a_service_away_from_its_volume(swarm, disks):
    deploy(swarm, on("==n3", "db: {image: good, volumes: ['v:/v']}"))
    disks.paths["n1"].add("/etc/db.conf")
    refused = deploy(swarm, "db: {image: good, volumes: ['v:/v', '/etc/db.conf:/db.conf']}")
    assert "/etc/db.conf exists on n1, but not on node n3, which has the service's data" in refused.err
    deploy(swarm, "db: {image: good, volumes: ['v:/v', '/srv/db:/data']}")
    assert nodes(swarm, "db") == disks.having("/srv/db") == ["n3"]


@pytest.mark.parametrize(
    ("settings", "count"),
    [
        ("deploy: {mode: global}", 3),
        ("deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}", 2),
        ("scale: 2, ports: [{target: 80, published: 80, mode: host}]", 2),
    ],
)
def test_tasks_that_are_spread_get_a_folder_on_each_node(swarm, disks, settings, count):
    service = f"db: {{image: good, volumes: ['/srv/db:/data'], {settings}}}"
    assert "on each node of service shop_db" in deploy(swarm, service).out
    swarm.set_availability("n1", Availability.DRAIN)
    assert "0 to update" in swarm.stack("plan", file(service)).out
    swarm.pass_seconds(60)
    assert len(disks.having("/srv/db")) == count


def test_a_folder_with_data_gets_no_empty_twins_for_a_global_service(swarm, disks):
    disks.paths["n2"].add("/srv/db")
    done = deploy(swarm, "db: {image: good, volumes: ['/srv/db:/data'], deploy: {mode: global}}")
    assert "/srv/db doesn't exist on n1, n3, so no task can run there" in done.err
    assert disks.having("/srv/db") == ["n2"]


def test_a_node_that_is_down_is_mentioned_and_holds_nothing_up(swarm, disks):
    swarm.set_state("n1", NodeState.DOWN)
    done = deploy(swarm, DB, on("==n1", "late: {image: good, volumes: ['/srv/late:/data']}"))
    assert "/srv/db is created empty; n1 can't be asked for an existing one" in done.err
    swarm.set_state("n1", NodeState.READY)
    swarm.pass_seconds(60)
    assert (nodes(swarm, "db"), nodes(swarm, "late")) == (["n2"], ["n1"])


def test_what_services_cannot_share_is_said(swarm, disks):
    copy = "copy: {image: good, volumes: ['/srv/db:/data:ro']}"
    many = "many: {image: good, volumes: ['v:/v'], deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}}"
    done = deploy(swarm, on("==n1"), on("==n2", copy), many, "one: {image: good, volumes: ['v:/v']}")
    assert "shop_db: it can't run on the same node as shop_copy" in done.err
    assert "shop_many: each node has its own volume shop_v" in done.err


def test_a_reader_of_a_volume_runs_with_its_writer(swarm, disks):
    services = ("web: {image: good, volumes: ['v:/v:ro']}", "app: {image: good, volumes: ['v:/v']}")
    deploy(swarm, *services)
    assert len(set(nodes(swarm, "web", "app"))) == 1
    assert "0 to update" in swarm.stack("plan", file(*services)).out


def test_a_home_in_the_file_is_respected(swarm, disks):
    service = "db: {image: good, volumes: ['/srv/db:/data'], deploy: {labels: {shoal.home: %s}}}"
    assert 'there is no node "n9"' in deploy(swarm, service % "n9").err
    deploy(swarm, service % "n3")
    assert nodes(swarm, "db") == disks.having("/srv/db") == ["n3"]


def test_a_file_may_be_written_by_a_service_that_starts_first(swarm, disks):
    init = "init: {image: good, volumes: ['/srv/app:/app']}"
    app = "app: {image: good, volumes: ['/srv/app/app.yml:/app.yml:ro']%s}"
    assert deploy(swarm, init, app % "").code == 1
    assert "/srv/app/app.yml doesn't exist yet" in deploy(swarm, init, app % ", depends_on: [init]").err
    assert disks.having("/srv/app/app.yml") == []


OBSTACLES = """services:
  a:
    image: good
    privileged: true
    pid: host
    volumes:
      - /srv/made:/made
      - /srv/media:/media:ro
      - /srv/app.yml:/app.yml
      - /dev/dri:/dev/dri
      - cloud:/cloud
    ports:
      - 80:80
    networks: [outside, odd]
  b:
    image: good
    gpus: all
    logging: {driver: loki}
    ports: [81:81, 80:80]
    secrets: [theirs]
    volumes: [/here:/a, /there:/b]
  c:
    image: good
    devices: [/dev/ttyUSB0]
    networks: [safe]
networks:
  outside: {external: true}
  odd: {driver: weave}
  safe: {driver_opts: {encrypted: ""}}
secrets:
  theirs: {external: true}
volumes: {cloud: {driver: rexray}}
"""


@pytest.mark.parametrize("words", [("plan",), ("deploy", "--dry-run"), ("deploy",)])
def test_all_obstacles_are_reported_together_with_their_lines(swarm, disks, words):
    disks.paths["n1"], disks.paths["n2"] = {"/here"}, {"/there"}
    failed = swarm.stack(words[0], OBSTACLES, *words[1:])
    lines = (failed.out + failed.err).splitlines()
    expected = [
        (4, "--allow devices,host-pid,privileged"), (5, "does not allow"), (8, "bind.create_host_path"),
        (9, "app.yml doesn't exist"), (10, "or remove the mount"), (11, "volume driver"), (17, "gpu=all: describe"),
        (18, "log driver"), (19, "already published by service shop_a"), (21, "/here is on n1; /there is on n2"),
        (24, "does not allow"), (24, "has the device /dev/ttyUSB0"), (27, "network create"), (28, "weave"),
        (29, "supports encryption"), (31, "secret create"),
    ]  # fmt: skip
    for number, text in expected:
        assert any(f"compose.yaml:{number}:" in line and text in line for line in lines), (number, text, lines)
    assert sum("compose.yaml:" in line for line in lines) == len(expected), lines
    assert (failed.code, list(swarm.view.services())) == (1, [])


def test_a_gpu_of_any_vendor_will_do(swarm, disks):
    disks.devices["n2"] = ("nvidia.com/gpu=all",)
    service = "a: {image: good, gpus: all}"
    assert [swarm.stack("plan", file(each)).code for each in (service, on("==n1", service))] == [0, 1]
    # a node of an earlier release doesn't say which it has
    disks.devices["n1"] = None
    assert swarm.stack("plan", file(on("==n1", service))).code == 0


def test_a_job_works_on_the_folder_of_its_service(swarm, disks):
    job = "backup: {image: good, volumes: ['/srv/db:/data'], deploy: {mode: replicated-job}}"
    deploy(swarm, on("!=n1"))
    deploy(swarm, on("!=n1"), job)
    assert (nodes(swarm, "db", "backup"), disks.having("/srv/db")) == (["n2", "n2"], ["n2"])


def test_the_folder_of_another_service_on_a_node_that_is_down_is_waited_for(swarm, disks):
    deploy(swarm, DB)
    swarm.set_state("n1", NodeState.DOWN)
    deploy(swarm, DB.replace("db: {", "copy: {deploy: {labels: {shoal.shared-data: 'true'}}, ", 1))
    assert "waits for node n1" in swarm.wanted(swarm.id_of("shop_copy"))[0].status.err


def test_what_holds_no_data_ties_nothing(swarm, disks):
    mount = "{type: bind, source: /run/a.sock, target: /a, bind: {create_host_path: true}}"
    assert deploy(swarm, f"app: {{image: good, volumes: [{mount}], deploy: {{replicas: 3}}}}").err == ""
    assert nodes(swarm, "app") == ["n1", "n2", "n3"]
    idle = swarm.shoal("service", "update", "--detach", "--no-resolve-image", "--home", "n1", "shop_app")
    assert "shoal.home has no effect" in idle.err


def test_a_folder_for_each_slot_is_created_by_the_slots_node(swarm, disks):
    service = "db: {image: good, volumes: ['/srv/db-{{.Task.Slot}}:/data', '/:/host:ro'], scale: 2}"
    for paths in disks.paths.values():
        paths.add("/")
    assert (
        "Creating folder /srv/db-{{.Task.Slot}} on each node"
        in deploy(swarm, service, "top: {image: good, volumes: ['/:/host:ro']}").out
    )
    assert swarm.service(swarm.id_of("shop_db")).spec.labels["shoal.stateful"] == "true"
    assert (len(nodes(swarm, "db")), "folder" in swarm.stack("plan", file(service)).out) == (2, False)


def deploy_from(swarm, checkout, stack="shop", folders=("./db:/data", "./db/wal:/wal:ro"), flags=()):
    """Return the outcome, and the paths that the service gets."""
    path = swarm.directory / checkout / "compose.yaml"
    path.parent.mkdir(exist_ok=True)
    path.write_text(file(f"db: {{image: good, volumes: {list(folders)}}}"))
    done = swarm.shoal("stack", "deploy", "-c", str(path), "--resolve-image", "never", *flags, stack)
    assert done.code == 0, done.err
    swarm.pass_seconds(60)
    mounts = mounts_of(swarm.service(swarm.id_of(f"{stack}_db")).spec, "bind")
    return done, sorted(each.source.removeprefix(f"{swarm.directory}/") for each in mounts)


@pytest.mark.parametrize("is_from_earlier_release", [False, True])
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_relative_folder_keeps_its_first_path(swarm, disks, is_removed, is_from_earlier_release):
    deploy_from(swarm, "ann")
    if is_from_earlier_release:
        swarm.apply(STACK_FOLDERS.remove(swarm.view, "shop"))
    if is_removed:
        swarm.shoal("service", "rm", "shop_db")
        swarm.settle()
    done, paths = deploy_from(swarm, "bob")
    assert paths == ["ann/db", "ann/db/wal"]
    assert f"Folder ./db stays at {swarm.directory}/ann/db" in done.out


def test_a_second_stack_gets_its_own_folder_and_a_changed_folder_is_named(swarm, disks):
    deploy_from(swarm, "ann")
    done, paths = deploy_from(swarm, "ann", "staging")
    assert paths == deploy_from(swarm, "bob", "staging")[1] == ["ann/db-staging", "ann/db-staging/wal"]
    assert "has the data of another stack" in done.err
    done, _ = deploy_from(swarm, "ann", folders=["./other:/data"], flags=ACCEPT)
    assert "ann/db (" in done.err


def test_the_project_itself_and_a_folder_beside_it_keep_their_paths(swarm, disks):
    deploy_from(swarm, "ann", folders=[".:/app", "../media:/media"])
    assert deploy_from(swarm, "ann/bob", folders=[".:/app", "../media:/media"])[1] == ["ann", "media"]
    assert not plan_folder_record(swarm.view, "shop", {"db": "/etc"}), "the stack doesn't write there"


def test_a_service_with_the_volumes_of_two_others_decides_their_node(swarm, disks):
    text = file(
        "db: {image: good, volumes: ['v:/v']}",
        "app: {image: good, volumes: ['w:/w'], deploy: {replicas: 2}}",
        on("==n3", "saver: {image: good, volumes: ['v:/v', 'w:/w'], depends_on: [db, app]}"),
    )
    done = swarm.stack("deploy", text.replace("{v: }", "{v: , w: }"), "--resolve-image", "never")
    swarm.pass_seconds(60)
    assert nodes(swarm, "db", "app", "saver") == ["n3"] * 4
    assert "shop_app: all its replicas run on the one node that has volume shop_w" in done.err


@pytest.mark.parametrize(
    "words", [("stack", "rollback", "--detach", "shop"), ("service", "rollback", "--detach", "shop_db")]
)
def test_a_rollback_names_the_data_that_it_puts_back_into_use(swarm, disks, words):
    deploy(swarm, "db: {image: good, volumes: ['v:/data']}")
    deploy(swarm, DB, flags=ACCEPT)
    done = swarm.shoal(*words, *ACCEPT)
    assert "returns to volume shop_v on node n1" in done.out + done.err


def test_a_folder_that_an_interrupted_deployment_has_added_keeps_its_path(swarm, disks):
    deploy_from(swarm, "ann")
    before, folders = STACK_FOLDERS.get(swarm.view, "shop"), ["./db:/data", "./media:/media"]
    deploy_from(swarm, "ann", folders=folders)
    swarm.apply(STACK_FOLDERS.put(swarm.view, "shop", before))
    assert deploy_from(swarm, "bob", folders=folders)[1] == ["ann/db", "ann/media"]


@pytest.mark.parametrize("start", ["~", "${HOME}", "${PWD}", "${DATA:-$PWD}"])
def test_a_personal_folder_keeps_its_first_path(swarm, disks, monkeypatch, start):
    for user in ("ann", "bob"):
        for variable in ("HOME", "PWD"):
            monkeypatch.setenv(variable, str(swarm.directory / user))
        assert deploy_from(swarm, user, folders=[f"{start}/db:/data"])[1] == ["ann/db"]
    monkeypatch.setenv("CHOSEN", f"{swarm.directory}/bob")
    assert deploy_from(swarm, "bob", folders=["${CHOSEN}/db:/data"], flags=ACCEPT)[1] == ["bob/db"]


@pytest.mark.parametrize("mount", ["'/srv/${STAGE}db:/data'", "{type: bind, source: '${STAGE}/srv/db', target: /data}"])
def test_an_unset_variable_gives_no_new_folder(swarm, disks, mount):
    service = f"db: {{image: good, volumes: [{mount}]}}"
    assert "STAGE is not set, so /srv/db would be" in deploy(swarm, service).err
    assert not disks.having("/srv/db")
    assert deploy(swarm, DB.replace("/data", "/data$STAGE"), flags=ACCEPT).code == deploy(swarm, service).code == 0


def test_an_external_volume_must_exist_unless_it_is_in_use(swarm, disks):
    def deploy_with(name, is_external):
        text = file("db: {image: good, volumes: ['v:/v']}").replace(
            "v: ", f"v: {{name: {name}, external: {is_external}}}"
        )
        return swarm.stack("deploy", text, "--resolve-image", "never", *ACCEPT)

    assert "shoal volume import rows" in deploy_with("rows", True).err
    assert not list(swarm.view.services())
    assert deploy_with("rows", False).code == deploy_with("rows", True).code == 0
    swarm.apply(Replace(object=replace(swarm.node("n2"), volumes=("listed",))))
    assert deploy_with("listed", True).code == 0


def test_a_folder_that_all_nodes_have_keeps_its_home_after_its_stack_was_removed(swarm, disks):
    deploy(swarm, DB)
    (home,) = nodes(swarm, "db")
    swarm.shoal("service", "rm", "shop_db")
    swarm.settle()
    for paths in disks.paths.values():
        paths.add("/srv/db")
    deploy(swarm, DB)
    assert swarm.service(swarm.id_of("shop_db")).spec.labels["shoal.home"] == home
