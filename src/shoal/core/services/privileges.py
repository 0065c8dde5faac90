"""Privileges of a service's containers on their host: labels of the service, and what the swarm allows. Pure.

Docker's services don't support these. `shoal.shm-size` is harmless; the others are rejected until the swarm allows
them.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.settings.service import DEVICES, IPC_MODE, PID_MODE, PRIVILEGED, SHM_SIZE
from shoal.core.settings.swarm import ALLOW
from shoal.errors import Forbidden, InvalidArgument
from shoal.model.base import Struct
from shoal.model.containers.container import Device

ALLOWABLE = ("devices", "host-ipc", "host-pid", "privileged")


class Privileges(Struct):
    """The privileges of a service's containers. `shm_bytes` 0 is the default.

    `named_devices` need no permission, because only a node's administrator can define what their names give access to.

    `host_namespaces`: the kinds of namespaces shared with the host, out of `ipc` and `pid`.
    """

    privileged: bool = False
    host_namespaces: tuple[str, ...] = ()
    devices: tuple[Device, ...] = ()
    named_devices: tuple[str, ...] = ()
    shm_bytes: int = 0


def parse_privileges(labels: Mapping[str, str]) -> Privileges:
    """Parse the labels of a service. Raises InvalidArgument, naming the label."""
    devices, named_devices = DEVICES.parse(labels)
    shm_bytes = SHM_SIZE.parse(labels) if SHM_SIZE.is_set(labels) else 0
    shared = tuple(kind for kind, mode in (("ipc", IPC_MODE), ("pid", PID_MODE)) if mode.parse(labels) == "host")
    if shm_bytes and "ipc" in shared:
        raise SHM_SIZE.refusal(f"with {IPC_MODE}=host, /dev/shm belongs to the node; remove one")
    return Privileges(
        privileged=PRIVILEGED.parse(labels), host_namespaces=shared, devices=devices, named_devices=named_devices,
        shm_bytes=shm_bytes,
    )  # fmt: skip


def parse_allowed(labels: Mapping[str, str]) -> frozenset[str]:
    """Parse what a swarm's label allows its services. Raises InvalidArgument for an unknown keyword."""
    allowed = frozenset(ALLOW.of(labels))
    for word in sorted(allowed - set(ALLOWABLE)):
        raise InvalidArgument(f'swarm label {ALLOW}: "{word}" is invalid: use {", ".join(ALLOWABLE)}')
    return allowed


def powers_of(privileges: Privileges) -> tuple[tuple[str, str], ...]:
    """Return the privileges that give power over the node: keywords of the swarm's label with the service's labels."""
    requested = (
        ("privileged", PRIVILEGED, privileges.privileged),
        ("devices", DEVICES, bool(privileges.devices)),
        ("host-pid", PID_MODE, "pid" in privileges.host_namespaces),
        ("host-ipc", IPC_MODE, "ipc" in privileges.host_namespaces),
    )
    return tuple((word, setting.label) for word, setting, is_requested in requested if is_requested)


def check_allowed(privileges: Privileges, allowed: frozenset[str]) -> None:
    """Reject privileges that the swarm doesn't allow. Raises Forbidden, which says how to allow them."""
    for word, label in powers_of(privileges):
        if word not in allowed:
            raise Forbidden(
                f"service label {label}: this swarm does not allow it (it gives containers power over their node): "
                f"shoal swarm update --allow {','.join(sorted({word, *allowed}))}"
            )
