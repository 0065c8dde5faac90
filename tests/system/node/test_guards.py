"""Images, containers, damaged files and stalled clients harm neither a node nor its daemon."""

from __future__ import annotations

import contextlib
import io
import os
import socket
import stat
import tarfile
from pathlib import Path

import pytest

from shoal.ca.tokens import parse_unlock_key
from shoal.lab.image import busybox_archive
from shoal.raft.sealing import KEY_BYTES, KeyFile
from tests.system.daemon import running_daemon
from tests.system.swarm import get, init_swarm
from tests.waiting import wait_for

pytestmark = pytest.mark.root

DEEP = "d/" * 1200


@pytest.fixture(scope="module")
def daemon():
    """With the runtime whose path SHOAL_TEST_RUNTIME has, if it is set: each one prepares a root in its own way."""
    runtime = os.environ.get("SHOAL_TEST_RUNTIME", "")
    flags = ("--add-runtime", f"tested={runtime}", "--default-runtime", "tested") if runtime else ()
    with running_daemon(*flags) as daemon:
        daemon.import_busybox()
        yield daemon


def import_with_links(daemon, name: str, links: dict[str, str], *changes: str) -> None:
    output = io.BytesIO()
    with (
        tarfile.open(fileobj=io.BytesIO(busybox_archive(None))) as source,
        tarfile.open(fileobj=output, mode="w") as tar,
    ):
        for member in source:
            if not any(f"{member.name.strip('./')}/".startswith(f"{path}/") for path in links):
                tar.addfile(member, source.extractfile(member) if member.isfile() else None)
        for path, target in links.items():
            link = tarfile.TarInfo(path)
            link.type, link.linkname = tarfile.SYMTYPE, target
            tar.addfile(link)
    archive = daemon.root / "image.tar"
    archive.write_bytes(output.getvalue())
    daemon.docker("import", *(f"--change={change}" for change in changes), str(archive), name)


def test_links_in_an_image_change_nothing_on_the_host(daemon, tmp_path):
    (tmp_path / "ptmx").write_text("of the host")
    import_with_links(daemon, "linked", dict.fromkeys(("dev", "proc", "sys"), str(tmp_path)))
    assert daemon.docker("run", "--rm", "linked", "ls", "/dev/ptmx", "/proc/1/exe").returncode == 0
    import_with_links(daemon, "covering", {"data": "/"}, "VOLUME /data")
    refused = daemon.docker("run", "--rm", "covering", "true", check=False)
    assert "cannot mount on /data: a link leads it to /" in refused.stderr
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("ptmx", "of the host")]


@pytest.mark.parametrize(
    ("link", "flags"),
    [
        ("etc", ()),
        ("etc/hosts", ()),
        ("etc/passwd", ("--user", "1")),
        ("dev/shm", ()),
        ("dev/pts", ("--tty",)),
        ("dev/ptmx", ("--tty",)),
        ("run", ("--tmpfs", "/run/made", "--read-only")),
        ("sbin", ("--init",)),
        ("data", ("--volume", "/data/made")),
        ("app", ("--workdir", "/app/made")),
    ],
)
def test_no_prepared_path_is_followed_to_the_host(daemon, tmp_path, link, flags):
    """Whether the container starts is up to the runtime; nothing is made, changed or shown outside its root."""
    (tmp_path / "hosts").write_text("of the host")
    before = [(path, path.stat().st_ctime_ns) for path in (tmp_path, *tmp_path.iterdir())]
    import_with_links(daemon, "linked", {link: f"../../../../../../../../../..{tmp_path}"})
    script = f"echo ran; cat /{link}/hosts ../hosts; touch /{link}/touched touched"
    done = daemon.docker("run", "--rm", *flags, "linked", "sh", "-c", script, check=False)
    assert "ran" in done.stdout or "Error response from daemon" in done.stderr
    assert "of the host" not in done.stdout
    assert [(path, path.stat().st_ctime_ns) for path in (tmp_path, *tmp_path.iterdir())] == before


def test_a_running_container_cannot_lead_commands_below_proc(daemon):
    script = "cd /; rmdir /app; ln -s /dev/fd/7/../../.. /app; echo ready; sleep 999"
    health = ("--health-cmd", "true", "--health-interval", "100ms", "--health-retries", "1")
    daemon.docker("run", "-d", "--name", "swaps", "-w", "/app", *health, "busybox", "sh", "-c", script)
    wait_for(lambda: daemon.docker("logs", "swaps").stdout, "the link is there")
    refused = daemon.docker("exec", "swaps", "true", check=False)
    assert "cannot use the working directory /app" in refused.stdout + refused.stderr
    # a check that is running already has entered the directory before
    daemon.docker("exec", "-w", "/", "swaps", "sh", "-c", "pkill -f 'health /bin/s[h]'", check=False)
    wait_for(lambda: "working directory /app" in daemon.docker("inspect", "swaps").stdout, "the check is refused")
    daemon.docker("rm", "-f", "swaps")


def test_deep_directories_are_measured_copied_and_removed(daemon):
    daemon.docker("run", "--name", "deep", "-v", "deep:/v", "busybox", "mkdir", "-p", f"/tmp/{DEEP}", f"/v/{DEEP}")
    for command in (
        ("system", "df"),
        ("diff", "deep"),
        ("commit", "deep", "deep"),
        ("export", "-o", str(daemon.root / "deep.tar"), "deep"),
    ):
        daemon.docker(*command)
    for kind in ("container", "volume", "image"):
        daemon.docker(kind, "rm", "deep")
    assert not (daemon.data_root / "set-aside").exists()


def test_stalled_copies_hold_nothing_up(daemon):
    daemon.docker(
        "run", "-d", "--name", "big", "busybox", "sh", "-c", "head -c 8000000 /dev/zero >/big; echo up; sleep 99"
    )
    wait_for(lambda: daemon.docker("logs", "big").stdout, "the file is written")
    with contextlib.ExitStack() as stack:
        # more than the threads of asyncio's pool
        for _ in range(min(32, (os.cpu_count() or 1) + 4) + 2):
            client = stack.enter_context(socket.socket(socket.AF_UNIX))
            client.settimeout(20)
            client.connect(str(daemon.socket_path))
            client.sendall(b"GET /containers/big/export HTTP/1.1\r\nHost: shoal\r\n\r\n")
            assert len(client.recv(4096, socket.MSG_WAITALL) + client.recv(4096)) > 1000
        assert daemon.docker("run", "--rm", "busybox", "echo", "free").stdout == "free\n"
    # the whole root of a running container, without the content of /proc and /sys
    daemon.execute("sh", "-c", "docker cp big:/ - | tar -t | grep -qx '/*big'")
    daemon.docker("rm", "-f", "big")


@pytest.mark.logs_errors("setting aside")
def test_damaged_objects_are_set_aside_and_reported():
    with running_daemon() as daemon:
        daemon.import_busybox()
        good, bad = (daemon.docker("create", "busybox", "true").stdout.strip() for _ in range(2))
        daemon.docker("run", "--rm", "-v", "data:/v", "busybox", "sh", "-c", "echo kept >/v/file")
        daemon.docker("network", "create", "own")
        daemon.stop()
        root = daemon.data_root
        damaged = [root / "containers" / bad / "container.json", root / "volumes/data/volume.json"]
        for path in (*damaged, *root.glob("networks/*.json")):
            path.write_bytes(b'{"cut')
        daemon.start()
        assert [each["Id"] for each in get(daemon, "/containers/json?all=1")] == [good]
        assert daemon.docker("run", "--rm", "-v", "data:/v", "busybox", "cat", "/v/file").stdout == "kept\n"
        told = [each["Text"] for each in get(daemon, "/shoal/doctor")["Findings"] if each["Check"] == "set aside"]
        for place in (bad, "volumes/data", "networks/"):
            assert [text for text in told if place in text]


def open_to_others(root: Path) -> list[str]:
    """Return the files below `root` that another user can read or write, and the directories that they can list."""
    found, left = [], [root]
    while left:
        for path in left.pop().iterdir():
            mode = path.lstat().st_mode
            if mode & 0o066 and not stat.S_ISLNK(mode):
                found.append(str(path.relative_to(root)))
            if stat.S_ISDIR(mode) and mode & 0o011:
                left.append(path)
    return sorted(found)


def test_other_users_can_read_nothing():
    with running_daemon() as daemon:
        daemon.import_busybox()
        init_swarm(daemon)
        daemon.docker("network", "create", "-d", "overlay", "net")
        daemon.docker("network", "create", "own")
        daemon.docker("secret", "create", "key", "-", input="value")
        flags = (
            "--network",
            "net",
            "--secret",
            "key",
            "-p",
            "80:80",
            "--mount",
            "src=data,dst=/d",
            "--health-cmd",
            "true",
        )
        quick = ("--health-interval", "100ms", "--stop-grace-period", "0s", "--update-monitor", "1ms")
        daemon.docker("service", "create", "-q", "--no-resolve-image", *flags, *quick, "busybox", "sleep", "99")
        daemon.docker(
            "run", "-d", "--rm", "--stop-timeout", "0", "--name", "plain", "--network", "own", "busybox", "sleep", "99"
        )
        daemon.docker("exec", "plain", "true")

        def check() -> None:
            # the socket belongs to the group docker; resolv.conf is mounted in containers
            assert open_to_others(daemon.data_root) == []
            assert set(open_to_others(daemon.exec_root)) <= {"shoal.sock", "resolv.conf"}

        check()
        # as earlier releases left them
        for path in ("data/swarm", "data/images", "data/plugins", "run/network", "run/netns"):
            (daemon.root / path).mkdir(exist_ok=True)
            (daemon.root / path).chmod(0o755)
        daemon.restart()
        check()
        daemon.docker("rm", "-f", "plain")


def test_autolock_replaces_the_key_that_lay_on_disk():
    with running_daemon() as daemon:
        init_swarm(daemon)
        daemon.docker("secret", "create", "before", "-", input="value")
        path, swarm_id = daemon.data_root / "swarm/raft/key", get(daemon, "/swarm")["ID"]
        exposed = path.read_bytes()
        daemon.docker("swarm", "update", "--autolock")
        unlock_key = get(daemon, "/swarm/unlockkey")["UnlockKey"]
        key_file = KeyFile(path, swarm_id)
        key_file.load(parse_unlock_key(unlock_key))
        assert len(exposed) == KEY_BYTES
        assert exposed not in key_file.keys
        daemon.docker("secret", "create", "after", "-", input="value")
        daemon.restart()
        daemon.docker("swarm", "unlock", input=unlock_key)
        assert sorted(each["Spec"]["Name"] for each in get(daemon, "/secrets")) == ["after", "before"]
