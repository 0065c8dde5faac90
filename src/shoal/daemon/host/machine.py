"""Describes this machine, for `docker info` and the node's description in the swarm."""

from __future__ import annotations

import os
import platform
import socket
from pathlib import Path

from shoal import DOCKER_VERSION, __version__
from shoal.core.networks.kinds import NETWORK_DRIVERS
from shoal.daemon.host.routes import routed_networks
from shoal.daemon.settings.values import Settings
from shoal.engine.runtime.log_options import DRIVERS as LOG_DRIVERS
from shoal.engine.runtime.programs import examine_runtime
from shoal.lib.mounts import filesystem_of, read_mountinfo
from shoal.lib.units import NANO_CPUS_PER_CPU
from shoal.model.actions import FEATURE_LEVEL
from shoal.model.base import Struct
from shoal.model.containers.runtimes import CRUN, Runtime, RuntimeFacts
from shoal.model.objects import NodeDescription, Plugin
from shoal.model.specs import GenericResource, Platform, Resources

VOLUME_DRIVERS = ("local",)


class Machine(Struct):
    """Facts that don't change while the daemon runs."""

    hostname: str
    architecture: str
    kernel_version: str
    operating_system: str
    os_version: str
    cpus: int
    memory_bytes: int
    cgroup_version: str
    crun: RuntimeFacts = RuntimeFacts()


def survey_machine() -> Machine:
    """Read the facts about this machine."""
    release = _os_release()
    return Machine(
        hostname=socket.gethostname(),
        architecture=platform.machine(),
        kernel_version=platform.release(),
        operating_system=release.get("PRETTY_NAME", "Linux"),
        os_version=release.get("VERSION_ID", ""),
        cpus=len(os.sched_getaffinity(0)),
        memory_bytes=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        cgroup_version="2" if has_only_cgroup_v2() else "1",
        crun=examine_runtime(Runtime(path=CRUN)),
    )


def has_only_cgroup_v2() -> bool:
    """Whether the host has version 2 of cgroups and not version 1."""
    return Path("/sys/fs/cgroup/cgroup.controllers").exists()


def backing_filesystem(data_root: Path) -> str:
    """Return Docker's name for the filesystem of the data directory."""
    found = filesystem_of(data_root.resolve(), read_mountinfo())
    return {"ext2": "extfs", "ext3": "extfs", "ext4": "extfs", "overlay": "overlayfs", "": "<unknown>"}.get(
        found, found
    )


def forwards_ipv4() -> bool:
    """Whether the kernel forwards packets at present."""
    try:
        return Path("/proc/sys/net/ipv4/ip_forward").read_text().strip() != "0"
    except OSError:
        return False


def _os_release() -> dict[str, str]:
    try:
        lines = Path("/etc/os-release").read_text().splitlines()
    except OSError:
        return {}
    pairs = (line.partition("=") for line in lines if "=" in line)
    return {key: value.strip('"') for key, _, value in pairs}


def describe_node(
    machine: Machine, settings: Settings, trust: NodeDescription | None = None, wireguard_key: str = ""
) -> NodeDescription:
    """Return this node's description; the fields about certificates are taken from `trust`."""
    labels = dict(label.partition("=")[::2] for label in settings.labels)
    plugins = (
        *(Plugin(type="Log", name=name) for name in LOG_DRIVERS),
        *(Plugin(type="Network", name=name) for name in NETWORK_DRIVERS),
        *(Plugin(type="Volume", name=name) for name in VOLUME_DRIVERS),
    )
    return NodeDescription(
        hostname=machine.hostname,
        platform=Platform(architecture=machine.architecture, os="linux"),
        resources=Resources(
            nano_cpus=machine.cpus * NANO_CPUS_PER_CPU,
            memory_bytes=machine.memory_bytes,
            generic_resources=parse_generic_resources(settings.generic_resources),
        ),
        engine_version=DOCKER_VERSION,
        shoal_version=__version__,
        feature_level=FEATURE_LEVEL,
        engine_labels=labels,
        wireguard_key=wireguard_key,
        wireguard_port=settings.wireguard_port,
        routed_networks=routed_networks(),
        plugins=plugins,
        trust_root=trust.trust_root if trust else "",
        certificate_issuer_subject=trust.certificate_issuer_subject if trust else b"",
        certificate_issuer_public_key=trust.certificate_issuer_public_key if trust else b"",
    )


def parse_generic_resources(values: tuple[str, ...]) -> tuple[GenericResource, ...]:
    """Parse `KIND=5` as a number of resources and `KIND=name` as a named one."""
    resources = []
    for value in values:
        kind, _, amount = value.partition("=")
        if amount.isdecimal():
            resources.append(GenericResource(discrete_resource_spec={"Kind": kind, "Value": int(amount)}))
        else:
            resources.append(GenericResource(named_resource_spec={"Kind": kind, "Value": amount}))
    return tuple(resources)
