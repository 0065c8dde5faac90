"""No link in an image leads a mount or the working directory to a place that the runtime trusts."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from shoal.engine.runtime.root.checks import check_spec, repair_mountpoints
from shoal.errors import InvalidArgument
from shoal.lib.disk.syscalls import read_in_root

SYSTEM = [{"destination": path, "type": "tmpfs", "source": ""} for path in ("/proc", "/dev", "/dev/pts", "/sys")]


def check(tmp_path: Path, links: dict[str, str], *targets: str, cwd: str = "/", of_image: tuple[str, ...] = ()) -> None:
    """Links are in root/ or volume/, which is mounted on each target."""
    for name in ("root", "volume"):
        (tmp_path / name).mkdir()
    for name, target in links.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).symlink_to(target)
    mounts = [{"destination": target, "type": "bind", "source": str(tmp_path / "volume")} for target in targets]
    check_spec(tmp_path / "root", {"mounts": SYSTEM + mounts, "process": {"cwd": cwd}}, of_image)


@pytest.mark.parametrize(
    ("links", "targets"),
    [
        ({"root/data": "/"}, ["/data"]),
        ({"root/data": "../../../dev"}, ["/data"]),
        ({"root/data": "missing/../dev/pts"}, ["/data"]),
        ({"root/a": "/b", "root/b": "proc"}, ["/a/sys"]),
        ({"root/etc": "/proc/sys/kernel"}, ["/etc/hostname"]),
        ({"volume/inner": "/"}, ["/data", "/data/inner"]),
        ({"root/a": "b", "root/b": "a"}, ["/a"]),
    ],
)
def test_mounts_that_are_led_astray_are_refused(tmp_path, links, targets) -> None:
    with pytest.raises(InvalidArgument, match=targets[-1]):
        check(tmp_path, links, *targets)


@pytest.mark.parametrize("target", ["/dev", "/dev/", "//proc/sys", "/"])
def test_an_image_cannot_declare_a_volume_there(tmp_path, target) -> None:
    with pytest.raises(InvalidArgument, match="reserved"):
        check(tmp_path, {}, target, of_image=(target,))


@pytest.mark.parametrize(
    ("links", "cwd"),
    [
        ({}, "/proc/self/fd/7"),
        ({"root/app": "/proc/self/fd/8"}, "/app"),
        ({}, "/dev/fd/7"),
        ({}, "/proc/self/fd/7/../../../../etc"),
        ({"root/app": "/proc/self/fd/8/../../../../etc"}, "/app"),
        ({"root/app": "dev/fd/8/../../.."}, "/app/etc"),
    ],
)
def test_the_working_directory_cannot_be_below_proc(tmp_path, links, cwd) -> None:
    with pytest.raises(InvalidArgument, match="working directory"):
        check(tmp_path, links, cwd=cwd)


def test_what_images_and_users_commonly_do_is_allowed(tmp_path) -> None:
    links = {"root/var/run": "/run", "root/log": "/dev/stdout", "root/run/shm": "/dev/shm", "root/data/x": "/"}
    targets = ("/dev", "/var/run/app", "/log", "/run/shm", "/sys/fs/cgroup", "/data", "/data/x")
    check(tmp_path, links, *targets, of_image=("/sys/fs/cgroup",))


def test_links_at_mountpoints_are_replaced(tmp_path) -> None:
    root, outside = tmp_path / "root", tmp_path / "outside"
    (root / "etc").mkdir(parents=True)
    outside.mkdir()
    for name in ("dev", "proc", "etc/hosts"):
        (root / name).symlink_to(outside)
    (root / "sys").touch()
    repair_mountpoints(root)
    kinds = {name: stat.S_IFMT((root / name).lstat().st_mode) for name in ("dev", "proc", "sys", "etc/hosts")}
    assert kinds == {"dev": stat.S_IFDIR, "proc": stat.S_IFDIR, "sys": stat.S_IFDIR, "etc/hosts": stat.S_IFREG}
    assert not list(outside.iterdir())


@pytest.mark.root
def test_a_device_in_the_place_of_a_file_is_not_read(tmp_path) -> None:
    os.mknod(tmp_path / "passwd", stat.S_IFCHR | 0o600, Path("/dev/zero").stat().st_rdev)
    (tmp_path / "group").mkdir()
    assert (read_in_root(tmp_path, "/passwd"), read_in_root(tmp_path, "/group")) == ("", "")
