"""Which files of a project leave the laptop, and what a deployment says about those on the node."""

import json
import os
import shutil
import subprocess

import pytest

from shoal.cli.stacks.project_files.scanning import Scan
from shoal.cli.stacks.project_files.writable import WritableMounts
from shoal.engine.project_files.filled_mount import FilledMount
from shoal.language.file_archive import Entry, pack
from shoal.model.containers.project_files import Filling, SentFiles
from shoal.model.volumes.calls import MountsCompared
from tests.unit.cli.stacks.test_stack_folders import Disks


class Project:
    """`folder`: what the node has for `./app`."""

    def __init__(self, swarm, monkeypatch):
        self.swarm, self.disks, self.folder = swarm, Disks(swarm, monkeypatch), swarm.directory / "node"
        self.mount = FilledMount(swarm.directory, str(self.folder), "app")
        swarm.directory /= "laptop"
        swarm.directory.mkdir()
        monkeypatch.setattr(swarm.daemon.the_manager.remote_containers, "request", self._compare)

    async def _compare(self, _node_id, call):
        return MountsCompared(mounts=tuple(filter(None, map(self.mount.answer, call.mounts))))

    def write(self, files):
        for name, text in files.items():
            (self.swarm.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.swarm.directory / name).write_text(text)

    def deploy(self, choices=None, mount="./app:/srv", verb="deploy", flags=()):
        text = json.dumps({"services": {"web": {"image": "good", "volumes": [mount]}}, "x-shoal-files": choices or {}})
        self.disks.uploads.clear()
        done = self.swarm.stack(verb, text, "--resolve-image", "never", *flags)
        self.swarm.pass_seconds(20)
        for upload in self.disks.uploads.values():
            filling = Filling(target="/srv", files=upload.files, image_id="", created_at_ns=self.swarm.now_ns)
            self.mount.fill(filling, upload.scan.root, (os.getuid(), os.getgid()), may_write=True)
        return done

    @property
    def sent(self):
        return sorted(filter(None, self.disks.uploads["app"].scan.files))


@pytest.fixture
def project(swarm, monkeypatch):
    return Project(swarm, monkeypatch)


@pytest.mark.parametrize("has_repository", [False, True])
def test_development_data_stays_on_the_laptop(project, has_repository):
    databases = {"app/pg/PG_VERSION": "17", "app/store": "SQLite format 3\0"}
    project.write({".gitignore": "uploads\n", "app/a.py": "", "app/uploads/cat": "", **databases})
    (project.swarm.directory / "app/away").symlink_to("../.gitignore")
    (project.swarm.directory / "app/b.py").symlink_to("a.py")
    if has_repository:
        subprocess.run(["git", "init", "-q"], cwd=project.swarm.directory, check=True)
    (line,) = project.deploy().err.splitlines()
    assert project.sent == ["a.py", "b.py"]
    assert all(each in line for each in ("./app/pg", "./app/store", "./app/away", "{./app/uploads: send}"))
    project.deploy({"./app/uploads": "send"})
    assert project.sent == ["a.py", "b.py", "uploads", "uploads/cat"]


@pytest.mark.parametrize(("side", "kept"), [("project", "3"), ("node", "theirs")])
def test_a_file_that_both_sides_have_changed_needs_one_decision(project, side, kept):
    project.write({"app/a": "1", "app/b": "1"})
    project.deploy()
    (project.folder / "a").write_text("theirs")
    project.write({"app/b": "2"})
    assert "./app: new content" in project.deploy(verb="plan").out
    assert project.deploy().code == 0
    project.write({"app/a": "2"})
    assert f"{{./app/a: {side}}}" in project.deploy().err
    assert not project.disks.uploads
    for text in "23":
        (project.folder / "a").write_text("theirs")
        project.write({"app/a": text})
        assert project.deploy({"./app/a": side}).code == 0
    assert [(project.folder / name).read_text() for name in "ab"] == [kept, "2"]


def test_a_folder_that_was_there_before_needs_the_users_word(project):
    project.write({"app/a": "1", "../node/b": "theirs"})
    project.disks.paths["n1"].add(f"{project.swarm.directory}/app")
    for _ in range(2):
        assert "./app/a differs from" in project.deploy().err
        assert not project.disks.uploads
    assert not project.deploy({"./app": "node"}).err
    project.deploy({"./app": "send"})
    assert sorted(each.name for each in project.folder.iterdir()) == ["a", "b"]


def test_a_folder_that_began_empty_is_filled_and_a_missing_one_deletes_nothing(project):
    project.write({"app/.gitkeep": ""})
    project.deploy()
    assert not project.disks.uploads
    project.write({"app/a": "1"})
    project.deploy()
    assert project.sent == ["a"]
    shutil.rmtree(project.swarm.directory / "app")
    done = project.deploy()
    assert ("Keeping service" in done.out, "is missing here" in done.err) == (True, True)


def test_a_missing_read_only_folder_is_empty_unless_it_had_files(project):
    assert "the folder is empty" in project.deploy(mount="./app:/srv:ro").err
    project.write({"app/a": "1"})
    assert "./app: new content" in project.deploy(mount="./app:/srv:ro", verb="plan").out
    project.deploy(mount="./app:/srv:ro")
    shutil.rmtree(project.swarm.directory / "app")
    assert project.deploy(mount="./app:/srv:ro").code == 1


@pytest.mark.parametrize(("choices", "error"), [({"./app": "mine"}, "use send,"), ({"./ap": "send"}, "no service")])
def test_a_wrong_choice_is_refused(project, choices, error):
    assert error in project.deploy(choices).err


def _secret_names(project):
    return [
        each.secret_name
        for each in project.swarm.view.service_named("shop_web").spec.task_template.container_spec.secrets
    ]


@pytest.mark.parametrize("mount", ["./.git:/srv:ro", "./.git:/srv"])
def test_a_mount_of_the_repository_is_empty_unless_the_file_says_send(project, mount):
    project.write({".git/config": "token"})
    assert "part of a git repository" in project.deploy(mount=mount).err
    assert not project.disks.uploads
    before = _secret_names(project)
    assert "part of a git repository" not in project.deploy({"./.git": "send"}, mount=mount).err
    assert project.disks.uploads or _secret_names(project) != before


def test_a_small_mount_has_the_name_that_shoal_0_6_gave_it(project):
    project.write({"app/a": "1", "app/.gitignore": "a", "shared": "2"})
    for name, mode in {"app": 0o775, "app/a": 0o600, "app/.gitignore": 0o644, "shared": 0o755}.items():
        (project.swarm.directory / name).chmod(mode)
    (project.swarm.directory / "app/link").symlink_to("../shared")
    project.deploy(mount="./app:/srv:ro")
    entries = [
        Entry("", 0o755, None),
        Entry(".gitignore", 0o644, b"a"),
        Entry("a", 0o600, b"1"),
        Entry("link", 0o755, b"2"),
    ]
    assert _secret_names(project) == [f"shop_files-{pack(entries)[1][:16]}"]


def test_no_link_on_the_node_leads_out(tmp_path):
    for name in ("set", "outside", "app"):
        (tmp_path / name).mkdir()
    (tmp_path / "set/a").write_text("1")
    (tmp_path / "app/inner").symlink_to(tmp_path / "outside")
    filling = Filling(target="/", files=SentFiles(name="", content="1"), image_id="", created_at_ns=1)
    for name in ("app/inner", "app/inner/deeper"):
        FilledMount(tmp_path, str(tmp_path / name), name).fill(filling, tmp_path / "set", (0, 0), may_write=False)
    assert not list((tmp_path / "outside").iterdir())


def _deploy_repository_as_before(project, monkeypatch, mount):
    project.write({"app/a": "1"})
    subprocess.run(["git", "init", "-q", "--bare", "--template=", "app/r.git"], cwd=project.swarm.directory, check=True)
    with monkeypatch.context() as earlier:
        earlier.setattr("shoal.cli.stacks.project_files.scanning.repository_at", lambda _: None)
        project.deploy(mount=mount)


@pytest.mark.parametrize("max_entries", [1, 1000], ids=["image", "secret"])
def test_a_served_repository_stays_until_its_mount_changes(project, monkeypatch, max_entries):
    mount = "./app:/srv:ro"
    monkeypatch.setattr("shoal.cli.stacks.project_files.scanning.MAX_ENTRIES", max_entries)
    _deploy_repository_as_before(project, monkeypatch, mount)
    done = project.deploy(mount=mount)
    assert ("Keeping service" in done.out, "{./app/r.git: send}" in done.err) == (True, True)
    done = project.deploy({"./app/r.git": "send"}, mount=mount)
    assert ("Keeping service" in done.out, done.err) == (True, "")
    project.write({"app/a": "2"})
    assert "./app/r.git is not sent" in project.deploy(mount=mount).err


@pytest.mark.parametrize("choice", ["send", "node"])
def test_a_node_deletes_no_repository_unasked(project, monkeypatch, choice):
    _deploy_repository_as_before(project, monkeypatch, "./app:/srv")
    assert "its node would delete it" in project.deploy().err
    assert project.deploy({"./app/r.git": choice}).code == 0
    assert (project.folder / "r.git/HEAD").exists()


def _sources(project):
    return [
        each.source for each in project.swarm.view.service_named("shop_web").spec.task_template.container_spec.mounts
    ]


def _clone(project):
    """Go on in a colleague's checkout."""
    project.swarm.directory = shutil.copytree(project.swarm.directory, project.swarm.directory.with_name("clone"))


@pytest.mark.parametrize("file", ["app/a", "app/.gitkeep"])
def test_a_folder_stays_when_it_becomes_read_only_until_the_file_says_copy(project, file):
    project.write({file: "1"})
    project.deploy()
    folder, mount = _sources(project), "./app:/srv:ro"
    assert "{./app: copy}" in project.deploy(mount=mount).out
    (task,) = project.swarm.running(project.swarm.id_of("shop_web"))
    assert project.disks.having(folder[0]) == [task.node_id]
    _clone(project)
    assert "Keeping service" in project.deploy(mount=mount).out
    assert _sources(project) == folder
    assert "since its mount lacks :ro" in project.deploy({"./app": "copy"}).err
    project.deploy({"./app": "copy"}, mount=mount)
    assert (_sources(project), len(_secret_names(project))) == ([], 1)
    assert "Keeping service" in project.deploy(mount=mount).out
    project.deploy()
    project.deploy(mount=mount)
    assert _sources(project) == folder


def test_a_path_inside_a_folder_stays_and_one_around_it_gets_a_warning(project):
    project.write({"app/keys/a": "1"})
    project.deploy(mount="./app/keys:/srv")
    (folder,) = _sources(project)
    project.disks.paths["n1"].add(f"{folder}/a")
    project.deploy(mount="./app/keys/a:/a:ro", flags=["--accept-losses"])
    assert _sources(project) == [f"{folder}/a"]
    assert "has written to ./app/keys" in project.deploy(mount="./app:/srv:ro").err


def _give_away(monkeypatch, path):
    """Only root could really do it."""
    read = Scan.read

    def read_as_given_away(scan):
        is_read = read(scan)
        if "clone" not in scan.root.parts:
            scan.owners[path] = (33, 33)
        return is_read

    monkeypatch.setattr(Scan, "read", read_as_given_away)


def test_empty_folders_arrive_without_their_placeholders(project):
    project.write({"app/cache/views/.gitignore": "*\n!.gitignore\n", "app/logs/.gitkeep": ""})
    assert not project.deploy().err
    assert project.sent == ["cache", "cache/views", "logs"]


@pytest.mark.parametrize("path", ["", "uploads"])
def test_a_clone_takes_away_no_owner_and_no_mode_unless_the_file_says_so(project, monkeypatch, path):
    project.write({os.path.normpath(f"app/{path}/.gitkeep"): ""})
    (project.swarm.directory / "app" / path).chmod(0o777)
    _give_away(monkeypatch, path)
    assert not project.deploy().err
    assert project.disks.uploads["app"].files.owners == {path: (33, 33)}
    _clone(project)
    (project.swarm.directory / "app" / path).chmod(0o755)
    done = project.deploy()
    assert ("Keeping service" in done.out, "keeps the owner 33:33" in done.err) == (True, True)
    project.write({"app/a": "1"})
    project.deploy()
    upload = project.disks.uploads["app"]
    assert (upload.files.owners, upload.scan.files[path]) == ({path: (33, 33)}, "d:777")
    assert "loses the mode 777" in project.deploy({"./app": "project"}).err
    assert project.disks.uploads["app"].files.owners == {}


@pytest.mark.parametrize("umask", [0, 0o002, 0o027, 0o077])
@pytest.mark.parametrize("mount", ["./app:/srv", "./app:/srv:ro"])
def test_another_umask_restarts_nothing(project, mount, umask):
    project.write({"app/inner/a": "1"})
    project.deploy(mount=mount)
    _clone(project)
    for path in (project.swarm.directory, *project.swarm.directory.rglob("*")):
        path.chmod((0o777 if path.is_dir() else 0o666) & ~umask)
    done = project.deploy(mount=mount)
    assert ("Keeping service" in done.out, done.err) == (True, "")


def test_empty_folders_of_a_mount_in_use_wait_for_the_users_word(project, monkeypatch):
    project.write({"app/logs/.gitkeep": "", "../node/PG_VERSION": "17"})
    with monkeypatch.context() as earlier:
        earlier.setattr(WritableMounts, "_sends_folders", lambda *_: False)
        project.deploy()
    done = project.deploy()
    assert ("Keeping service" in done.out, "./app/logs" in done.err) == (True, True)
    assert not project.deploy({"./app": "node"}).err
    project.deploy({"./app": "send"})
    assert sorted(each.name for each in project.folder.iterdir()) == ["PG_VERSION", "logs"]


def test_a_prepared_folder_that_git_does_not_have_is_named_when_it_goes(project):
    project.write({"app/a": "1"})
    (project.swarm.directory / "app/keys").mkdir(mode=0o700)
    project.deploy()
    (project.swarm.directory / "app/keys").rmdir()
    assert "lacks ./app/keys, whose owner or mode" in project.deploy().err
