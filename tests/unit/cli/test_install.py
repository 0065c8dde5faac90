"""Setting up the service: what stands in the way of it, and what it consists of."""

from __future__ import annotations

import gzip
import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from shoal.cli.commands.install import find_writer
from shoal.cli.install import setup as host_setup
from shoal.cli.install import teardown as host_teardown
from shoal.cli.install.installed_files import ERASE_DATA, LOCAL, MARK, PACKAGED, make_files, make_unit
from shoal.cli.install.requirements import HostFacts, find_obstacles
from shoal.core.fleet.forming import NEWEST_PYTHON
from shoal.core.status.doctor.diagnosis import VXLAN
from shoal.daemon.host.prerequisites import PROGRAMS, find_recommended, how_to_install

GOOD = HostFacts(
    is_root=True, command="/opt/bin/shoal", kernel="6.1.0", has_systemd=True, has_cgroups=True,
    programs=dict.fromkeys(PROGRAMS, True), features={VXLAN: ""}, os_release="ID=debian\n",
)  # fmt: skip


def test_a_good_host_has_no_obstacle() -> None:
    assert find_obstacles(GOOD) == []


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"missing_privileges": "root lacks this"}, "root lacks this"),
        ({"is_root": False}, "sudo /opt/bin/shoal install"),
        ({"is_packaged": True}, "systemctl status shoald"),
        ({"has_package": True}, "apt-get remove shoal"),
        ({"foreign_unit": True}, "move it away first"),
        ({"has_systemd": False}, "doesn't use systemd"),
        ({"has_cgroups": False}, "no cgroups are mounted"),
        ({"features": {VXLAN: "Operation not supported"}}, "vxlan does not work (Operation not supported)"),
        ({"programs": {"nft": True}}, "runc not found: install with `apt-get install"),
    ],
)  # fmt: skip
def test_each_obstacle_is_told_with_its_remedy(changes: dict[str, object], text: str) -> None:
    (found,) = find_obstacles(GOOD._replace(**changes))
    assert text in found


def test_all_obstacles_are_told_at_once() -> None:
    assert len(find_obstacles(GOOD._replace(has_systemd=False, has_cgroups=False, programs={}))) == 3


@pytest.mark.parametrize(
    ("os_release", "command"),
    [
        ("ID=debian\n", "apt-get install --no-install-recommends runc nftables"),
        ('ID="raspbian"\nID_LIKE=debian\n', "apt-get install --no-install-recommends runc nftables"),
        ('NAME="Fedora Linux"\nID=fedora\n', "dnf install runc nftables"),
        ('ID="almalinux"\nID_LIKE="rhel centos fedora"\n', "dnf install runc nftables"),
        ('ID="opensuse-leap"\nID_LIKE="suse opensuse"\n', "zypper install runc nftables"),
        ("ID='arch'\n", "pacman -S runc nftables"),
        ("ID=alpine\n", "apk add runc nftables"),
    ],
)
def test_the_command_that_installs_is_the_distribution_s(os_release: str, command: str) -> None:
    assert how_to_install(["runc", "nftables"], os_release) == f"install with `{command}`"


def test_what_is_only_recommended_is_told_with_its_purpose() -> None:
    assert find_recommended(lambda name: name, lambda: "") == ""
    text = find_recommended(lambda name: None if name == "wg" else name, lambda: "ID=fedora")
    assert text == "for encrypted networks: install with `dnf install wireguard-tools`"


def test_an_unknown_distribution_is_told_the_packages() -> None:
    assert how_to_install(["runc"], "ID=mine\n") == "install the packages runc"
    assert how_to_install(["runc"], "") == "install the packages runc"


def test_the_unit_starts_this_installation_and_keeps_its_flags() -> None:
    text = "[Service]\nExecStart=/usr/bin/shoald --debug\nKillMode=process\n"
    assert make_unit(text, Path("/opt/x/shoald")).decode() == text.replace("/usr/bin", "/opt/x")
    assert make_unit(text, Path("/opt/x/shoald"), MARK).decode().startswith(f"{MARK}\n[Service]\n")


def test_only_a_unit_of_shoal_install_carries_its_mark() -> None:
    shoald = Path("/usr/bin/shoald")
    assert MARK not in make_files(PACKAGED, shoald)[PACKAGED.units / "shoald.service"].decode()
    assert MARK in make_files(LOCAL, shoald)[LOCAL.units / "shoald.service"].decode()


@pytest.mark.skipif(shutil.which("man") is None, reason="there is no man to read the pages")
@pytest.mark.parametrize(
    ("name", "words"), [("man1/shoal-service-create.1", "--replicas"), ("man8/shoald.8", "--data-root")]
)
def test_manual_pages_can_be_read(name: str, words: str, tmp_path: Path) -> None:
    page = tmp_path / "page"
    page.write_bytes(gzip.decompress(make_files(PACKAGED, Path("/usr/bin/shoald"))[PACKAGED.manual / f"{name}.gz"]))
    command = ["man", "--warnings", "--local-file", str(page)]
    done = subprocess.run(command, capture_output=True, text=True, check=True, env={**os.environ, "MANWIDTH": "150"})
    assert words in done.stdout
    assert done.stderr == ""


@pytest.mark.skipif(shutil.which("docker") is None, reason="there is no docker command to read the context")
def test_docker_reads_the_context(tmp_path: Path) -> None:
    environment = {"PATH": os.environ["PATH"], "DOCKER_CONFIG": str(tmp_path), "SHOAL_HOST": "unix:///nowhere.sock"}
    command = [sys.executable, "-m", "shoal.cli.main", "context"]
    for _ in range(2):
        subprocess.run(command, env=environment, check=True, capture_output=True)
    shown = "{{.Name}} {{.Current}} {{.DockerEndpoint}}"
    listed = subprocess.run(
        ["docker", "context", "ls", "--format", shown], env=environment, check=True, capture_output=True, text=True
    )
    assert "shoal false unix:///nowhere.sock" in listed.stdout.splitlines()


def test_who_can_write_to_the_program_is_found(tmp_path: Path) -> None:
    program = tmp_path / "shoald"
    program.touch()
    assert find_writer(Path("/bin/sh")) is None
    if os.geteuid() == 0:
        os.chown(program, 1000, 1000)
    assert find_writer(program) == program


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a folder that stands for / for the link to the socket."""
    monkeypatch.setattr(host_setup, "DOCKER_SOCKET", tmp_path / "docker.sock")
    monkeypatch.setattr(host_setup, "FORWARDING_RULE", tmp_path / "forwarding.conf")
    monkeypatch.setattr(host_setup, "LINK_RULE", tmp_path / "tmpfiles.d" / "rule.conf")
    monkeypatch.setattr(host_setup, "DEFAULT_CONFIG_FILE", tmp_path / "etc" / "daemon.json")
    monkeypatch.setattr(host_setup, "ENGINE_UNITS", (tmp_path / "docker.service",))
    monkeypatch.setattr(host_setup, "_make_group", lambda: None)
    monkeypatch.setattr(host_setup.shutil, "which", lambda _name: None)
    return tmp_path


def test_docker_finds_shoal_where_there_is_no_docker_engine(host: Path) -> None:
    for _ in range(2):
        host_setup.prepare_host()
        assert (host / "docker.sock").readlink() == host_setup.SOCKET
        assert json.loads((host / "etc/daemon.json").read_text()) == {
            "group": "shoal",
            "redirect-docker-paths": True,
            "log-opts": {"max-size": "20m", "max-file": "5"},
        }
    host_setup.unlink_docker_socket()
    assert not list((host / "tmpfiles.d").iterdir())
    assert not os.path.lexists(host / "docker.sock")


@pytest.mark.parametrize("trace", ["docker.service", "docker.sock"])
def test_a_docker_engine_keeps_its_socket(host: Path, trace: str) -> None:
    (host / trace).write_text("another's")
    host_setup.prepare_host()
    host_setup.unlink_docker_socket()
    assert (host / trace).read_text() == "another's"
    assert not (host / "tmpfiles.d").exists()
    assert not (host / "docker.sock").is_symlink()


def test_a_docker_engine_that_came_later_gets_its_place_back(host: Path) -> None:
    host_setup.prepare_host()
    (host / "docker.service").touch()
    host_setup.prepare_host()
    assert not os.path.lexists(host / "docker.sock")
    assert not list((host / "tmpfiles.d").iterdir())


def test_settings_of_the_administrator_stay(host: Path) -> None:
    (host / "etc").mkdir()
    (host / "etc/daemon.json").write_text("{}")
    host_setup.prepare_host()
    assert (host / "etc/daemon.json").read_text() == "{}"


def test_mounts_are_undone_from_the_innermost() -> None:
    mountinfo = (
        "1 0 0:1 / / rw - ext4 a rw\n"
        "2 1 0:2 / /run/shoal rw - tmpfs b rw\n"
        "3 2 0:3 / /run/shoal/a\\040b rw - tmpfs c rw\n"
        "4 3 0:4 / /run/shoal/a\\040b/c rw - tmpfs d rw\n"
        "5 1 0:5 / /run/shoal-lab rw - tmpfs e rw\n"
    )
    found = host_teardown.mounts_below(Path("/run/shoal"), mountinfo)
    assert found == [Path("/run/shoal/a b/c"), Path("/run/shoal/a b")]


@pytest.mark.root
def test_data_is_deleted_but_not_what_is_mounted_below_it(tmp_path: Path) -> None:
    """Run in a mount namespace whose /var/lib, /var/opt and /etc belong to this test."""
    precious = tmp_path / "precious"
    precious.mkdir()
    (precious / "file").touch()
    for folder in ("var/shoal/volumes/a b/_data", "etc/shoal"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "etc/group").write_text("root:x:0:\n")
    script = f"""set -e
        mount --make-rprivate /
        mount --bind {tmp_path}/var /var/lib
        mount --bind {tmp_path}/etc /etc
        mount -t tmpfs tmpfs /var/opt
        mount --bind {precious} '/var/lib/shoal/volumes/a b/_data'
        . {ERASE_DATA}
    """
    subprocess.run(["unshare", "--mount", "sh", "-c", script], check=True)
    assert (precious / "file").exists()
    assert not list((tmp_path / "var").iterdir())
    assert [path.name for path in (tmp_path / "etc").iterdir()] == ["group"]


@pytest.mark.root
def test_nothing_is_deleted_while_something_stays_mounted(tmp_path: Path) -> None:
    for folder in ("lib/shoal/volumes/a/_data", "lib/shoal/images"):
        (tmp_path / folder).mkdir(parents=True)
    script = f"""
        mount --make-rprivate /
        mount --bind {tmp_path}/lib /var/lib
        mount -t tmpfs tmpfs /var/lib/shoal/volumes/a/_data
        cd /var/lib/shoal/volumes/a/_data   # busy
        . {ERASE_DATA}
    """
    done = subprocess.run(["unshare", "--mount", "sh", "-c", script], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "/var/lib/shoal is not deleted: unmount /var/lib/shoal/volumes/a/_data and try again" in done.stderr
    assert (tmp_path / "lib/shoal/images").exists()


def test_every_place_names_the_same_pythons() -> None:
    root = Path(__file__).resolve().parents[3]
    wanted = tomllib.loads((root / "pyproject.toml").read_text())["project"]["requires-python"]
    assert re.fullmatch(r">=3\.\d+", wanted), "an upper limit would break installations every October"
    first, after = int(wanted.removeprefix(">=3.")), NEWEST_PYTHON[1] + 1
    assert f"3.{first} or later" in (root / "scripts/setup").read_text()
    # the Debian package has compiled libraries for each version
    for name in ("scripts/package", "packaging/debian/launcher", "docs/how-to/install.md"):
        assert f"3.{first} to 3.{after - 1}" in (root / name).read_text(), name
    built = re.search(r"(?m)^PYTHONS = (.*)$", (root / "packaging/build_package.py").read_text())
    assert built is not None
    assert re.findall(r"3\.\d+", built[1]) == [f"3.{minor}" for minor in range(first, after)]


def test_forwarding_outlasts_the_hosts_own_settings_unless_it_is_left_to_the_administrator(host: Path) -> None:
    host_setup.prepare_host()
    assert "ip_forward = 1" in (host / "forwarding.conf").read_text()
    (host / "etc/daemon.json").write_text('{"ip-forward": false}')
    host_setup.prepare_host()
    assert not (host / "forwarding.conf").exists()
