"""Mounts and devices of standalone containers."""

import pytest

from shoal.core.containers.volume import check_volume, is_anonymous, volume_requests, with_names
from shoal.core.standalone.request_mounts import mounts_with, parse_volumes_from
from shoal.errors import InvalidArgument
from shoal.model.containers.container import Device
from shoal.model.containers.spec import Mount, VolumeOptions
from tests.unit.core.standalone.test_containers import asked


def mounting(**mount):
    return {"Mounts": [{"Target": "/m", **mount}]}


@pytest.mark.parametrize(
    ("host", "text"),
    [
        (mounting(Type="npipe"), "use bind, volume, tmpfs or image"),
        (mounting(Type="volume", Target=""), "Target must not be empty"),
        (mounting(Type="bind", Source="data"), "'data' mount path must be absolute"),
        (mounting(Type="bind", Source="/a", BindOptions={"Propagation": "up"}), "invalid propagation mode: up"),
        (mounting(Type="tmpfs", Source="a"), "Source must not be specified"),
        (mounting(Type="volume", Source="/a"), "use type bind"),
        (mounting(Type="volume", Source="ab", VolumeOptions={"Subpath": "a/../.."}), "relative path within"),
        (mounting(Type="image", Source="ab", ImageOptions={"Subpath": "/etc"}), "relative path within"),
        ({"Binds": ["/a:/b:nocopy"]}, "nocopy is for volumes only"),
        ({"Devices": [{"PathOnHost": "fuse"}]}, "both paths must be absolute"),
        ({"Devices": [{"PathOnHost": "/dev/fuse", "CgroupPermissions": "rx"}]}, "use r, w and m"),
    ],
)
def test_mistakes_are_refused(host, text) -> None:
    with pytest.raises(InvalidArgument, match=text):
        asked(host)


def test_a_device_keeps_its_path_and_all_permissions_by_default() -> None:
    devices = asked({"Devices": [{"PathOnHost": "/dev/fuse"}]}).devices
    assert devices == (Device(source="/dev/fuse", target="/dev/fuse", permissions="rwm"),)


def test_a_tmpfs_may_have_an_owner() -> None:
    [mount] = asked({"Tmpfs": {"/t": "uid=33,gid=34"}}).mounts
    assert mount.tmpfs_options.options == (("uid", "33"), ("gid", "34"))


def test_anonymous_volumes_get_names_unless_a_mount_covers_them() -> None:
    names = iter(("first", "second"))
    config = with_names(asked({"Binds": ["/own", "db:/data", "/etc:/host"]}), ("/data/", "/cache"), names.__next__)
    assert [(each.source, each.target, is_anonymous(each)) for each in config.mounts] == [
        ("first", "/own", True),
        ("db", "/data", False),
        ("/etc", "/host", False),
        ("second", "/cache", True),
    ]
    assert list(volume_requests(config)) == ["first", "db", "second"]


SPELLINGS = ("/var/db", "/var/db/", "/var//db", "//var/db", "/var/db/.", "/var/lib/../db")


@pytest.mark.parametrize("of_image", SPELLINGS)
@pytest.mark.parametrize("mounted", SPELLINGS)
def test_no_spelling_of_a_path_lets_one_mount_hide_another(of_image: str, mounted: str) -> None:
    config = with_names(asked({"Binds": [f"db:{mounted}"]}), (of_image,), lambda: "anonymous")
    assert [each.source for each in config.mounts] == ["db"]
    with pytest.raises(InvalidArgument, match="Duplicate mount point"):
        asked({"Binds": [f"db:{mounted}", f"other:{of_image}"]})


def test_a_volume_name_must_fit_a_directory_name() -> None:
    with pytest.raises(InvalidArgument, match="too long"):
        check_volume("v" * 256, {})


def test_volumes_from_names_a_container_and_a_mode() -> None:
    assert [parse_volumes_from(text) for text in ("db", "db:ro,z", "db:rw")] == [
        ("db", False),
        ("db", True),
        ("db", False),
    ]
    for text, reason in ((":ro", "use CONTAINER"), ("db:ro,rw", "invalid mode"), ("db:", "invalid mode")):
        with pytest.raises(InvalidArgument, match=reason):
            parse_volumes_from(text)


def test_volumes_of_another_container_replace_anonymous_ones_only() -> None:
    own = asked({"Binds": ["/data", "mine:/logs"]}).mounts
    other = asked({"Binds": ["db:/data", "theirs:/logs"], "Tmpfs": {"/t": ""}}).mounts
    shared = Mount(
        type="volume", source="db", target="/data", read_only=True, volume_options=VolumeOptions(no_copy=True)
    )
    assert mounts_with(own, [(other, True)]) == (own[1], shared)
