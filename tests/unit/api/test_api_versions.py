"""What requests and replies about containers mean in earlier versions of the API."""

from __future__ import annotations

import pytest

from shoal.api.api_versions import create_request, inspect_reply, update_request
from shoal.errors import InvalidArgument
from shoal.language.golang_json import decode_value
from shoal.model.containers.requests import ContainerRequest, HostConfig


def asked(**host: object) -> ContainerRequest:
    return decode_value({"Image": "busybox", "HostConfig": host}, ContainerRequest)


def test_old_clients_get_the_namespaces_they_expect() -> None:
    old = create_request(asked(), (1, 39), has_cgroup_v1=True).host_config
    assert (old.ipc_mode, old.cgroupns_mode) == ("shareable", "host")
    assert create_request(asked(), (1, 40), has_cgroup_v1=False) == asked()
    own = asked(IpcMode="private", CgroupnsMode="private")
    assert create_request(own, (1, 39), has_cgroup_v1=True) == own


@pytest.mark.parametrize(
    ("body", "version", "text"),
    [
        (
            {"NetworkingConfig": {"EndpointsConfig": {"a": {}, "b": {}}}},
            (1, 44),
            "multiple network endpoints: a, b",
        ),
        (
            {"HostConfig": {"Mounts": [{"Type": "volume", "Target": "/t", "VolumeOptions": {"Subpath": "x"}}]}},
            (1, 45),
            "VolumeOptions.Subpath needs API v1.45",
        ),
        ({"HostConfig": {"Mounts": [{"Type": "image", "Target": "/t"}]}}, (1, 48), "needs API v1.48"),
    ],
)
def test_what_came_later_is_refused(body: dict[str, object], version: tuple[int, int], text: str) -> None:
    request = decode_value({"Image": "busybox", **body}, ContainerRequest)
    assert create_request(request, version) == request
    with pytest.raises(InvalidArgument, match=text):
        create_request(request, (1, version[1] - 1))


def test_updates_ignore_what_their_version_lacks() -> None:
    body = HostConfig(pids_limit=5, blkio_device_read_bps=())
    assert update_request(body, (1, 55)) == body
    assert update_request(body, (1, 54)) == HostConfig(pids_limit=5)
    assert update_request(body, (1, 39)) == HostConfig()


def test_aliases_once_included_the_containers_own_names() -> None:
    def shown(version: tuple[int, int]) -> list[object]:
        networks = {name: {"Aliases": aliases} for name, aliases in (("bridge", None), ("web", ["db", "host"]))}
        view = {"Id": "0123456789abcdef", "Config": {"Hostname": "host"}, "NetworkSettings": {"Networks": networks}}
        return [
            endpoint["Aliases"] for endpoint in inspect_reply(view, version)["NetworkSettings"]["Networks"].values()
        ]

    assert shown((1, 44)) == [None, ["db", "host", "0123456789ab"]]
    assert shown((1, 45)) == [None, ["db", "host"]]
