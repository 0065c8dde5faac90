"""Requests and replies about containers in earlier versions of Docker's API, which lack some settings."""

from __future__ import annotations

from shoal.core.standalone.request_network import BUILT_IN
from shoal.errors import InvalidArgument
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.containers.requests import ContainerRequest, HostConfig

Version = tuple[int, int]
# the versions that brought something
PRIVATE_IPC, PIDS_LIMIT, PRIVATE_CGROUPS = (1, 40), (1, 40), (1, 41)
ANNOTATIONS, SEVERAL_NETWORKS, VOLUME_SUBPATHS, IMAGE_MOUNTS = (1, 43), (1, 44), (1, 45), (1, 48)
DISK_RATES = (1, 55)
# the version after which aliases are only those that were asked for
PLAIN_ALIASES = (1, 45)


def create_request(body: ContainerRequest, version: Version, has_cgroup_v1: bool = False) -> ContainerRequest:
    """Return a request to create a container as its version means it. Raises InvalidArgument.

    `has_cgroup_v1`: whether this node has the first version of control groups.
    """
    host = body.host_config
    if version < PRIVATE_IPC and not host.ipc_mode:
        # clients expect that containers can join another's IPC namespace
        host = replace(host, ipc_mode="shareable")
    if version < PRIVATE_CGROUPS and has_cgroup_v1 and not host.cgroupns_mode:
        host = replace(host, cgroupns_mode="host")
    if version < ANNOTATIONS:
        host = replace(host, annotations={})
    networks = body.networking_config.endpoints_config
    if version < SEVERAL_NETWORKS and len(networks) > 1:
        raise InvalidArgument(f"Container cannot be created with multiple network endpoints: {', '.join(networks)}")
    for mount in host.mounts:
        if version < VOLUME_SUBPATHS and mount.volume_options is not None and mount.volume_options.subpath:
            raise InvalidArgument("VolumeOptions.Subpath needs API v1.45 or newer")
        if version < IMAGE_MOUNTS and mount.type.lower() == "image":
            raise InvalidArgument('Mount type "Image" needs API v1.48 or newer')
    return replace(body, host_config=host)


def update_request(body: HostConfig, version: Version) -> HostConfig:
    """Return a request to update a container without the fields that its version lacks."""
    if version < PIDS_LIMIT:
        body = replace(body, pids_limit=None)
    if version < DISK_RATES:
        rates = ("weight_device", "device_read_bps", "device_write_bps", "device_read_iops", "device_write_iops")
        body = replace(body, **{f"blkio_{name}": None for name in rates})
    return body


def inspect_reply(view: Json, version: Version) -> Json:
    """Return an inspected container as its version shows it."""
    if version < PLAIN_ALIASES:
        own = (view["Id"][:SHORT_ID_LENGTH], view["Config"]["Hostname"])
        for name, endpoint in view["NetworkSettings"]["Networks"].items():
            if name not in BUILT_IN:
                endpoint["Aliases"] = list(dict.fromkeys((*(endpoint["Aliases"] or ()), *filter(None, own))))
    return view
