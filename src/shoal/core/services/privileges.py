"""Privileges of a service's containers on their host: labels of the service, and what the swarm allows. Pure.

Docker's services don't support these. `shoal.shm-size` is harmless; the others are rejected until the swarm allows
them.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.services.extensions import CHOICES, DEFAULTS, DEVICES, IPC_MODE, PID_MODE, PRIVILEGED, SHM_SIZE
from shoal.errors import Forbidden, InvalidArgument
from shoal.language.device_names import is_device_name
from shoal.language.values import parse_bytes
from shoal.model.base import Struct
from shoal.model.containers.container import Device

# label in the swarm's spec that lists what services may use
ALLOW = "shoal.allow"
ALLOWABLE = ("devices", "host-ipc", "host-pid", "privileged")
_PERMISSIONS = frozenset("rwm")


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


def parse_device(text: str) -> Device:
    """Parse `/dev/fuse`, `/dev/fuse:/dev/inside` or `/dev/fuse:/dev/inside:rwm`. Raises ValueError."""
    source, _, rest = text.partition(":")
    target, colon, permissions = rest.partition(":")
    if rest and not colon and not rest.startswith("/"):
        target, permissions = "", rest
    target, permissions = target or source, permissions or "rwm"
    if not source.startswith("/") or not target.startswith("/"):
        raise ValueError(f'"{text}": use /dev/NAME, /dev/NAME:/dev/INSIDE or /dev/NAME:/dev/INSIDE:rwm')
    if not set(permissions) <= _PERMISSIONS:
        raise ValueError(f'"{text}": invalid mode for device: {permissions}; use r, w and m')
    return Device(source=source, target=target, permissions=permissions)


def parse_privileges(labels: Mapping[str, str]) -> Privileges:
    """Parse the labels of a service. Raises InvalidArgument, naming the label."""
    privileged = labels.get(PRIVILEGED, "false").lower()
    if privileged not in {"true", "false"}:
        raise InvalidArgument(f'service label {PRIVILEGED}: "{labels[PRIVILEGED]}" is neither true nor false')
    words = [word for part in labels.get(DEVICES, "").split(",") if (word := part.strip())]
    named_devices = tuple(word for word in words if is_device_name(word))
    try:
        devices = tuple(parse_device(word) for word in words if word not in named_devices)
    except ValueError as error:
        raise InvalidArgument(f"service label {DEVICES}: {error}") from None
    try:
        shm_bytes = parse_bytes(labels[SHM_SIZE]) if SHM_SIZE in labels else 0
    except ValueError as error:
        raise InvalidArgument(f"service label {SHM_SIZE}: {error}") from None
    shared = tuple(kind for kind, label in (("ipc", IPC_MODE), ("pid", PID_MODE)) if _is_host(labels, label))
    if shm_bytes and "ipc" in shared:
        raise InvalidArgument(
            f"service label {SHM_SIZE}: with {IPC_MODE}=host, /dev/shm belongs to the node; remove one"
        )
    return Privileges(
        privileged=privileged == "true", host_namespaces=shared, devices=devices, named_devices=named_devices,
        shm_bytes=shm_bytes,
    )  # fmt: skip


def _is_host(labels: Mapping[str, str], label: str) -> bool:
    value = labels.get(label, DEFAULTS[label])
    if value not in CHOICES[label]:
        raise InvalidArgument(f'service label {label}: "{value}" is invalid: use one of {", ".join(CHOICES[label])}')
    return value == "host"


def parse_allowed(labels: Mapping[str, str]) -> frozenset[str]:
    """Parse what a swarm's label allows its services. Raises InvalidArgument for an unknown keyword."""
    allowed = allowed_words(labels)
    for word in sorted(allowed - set(ALLOWABLE)):
        raise InvalidArgument(f'swarm label {ALLOW}: "{word}" is invalid: use {", ".join(ALLOWABLE)}')
    return allowed


def allowed_words(labels: Mapping[str, str]) -> frozenset[str]:
    """Return the keywords in a swarm's label, including those unknown to this version."""
    return frozenset(filter(None, (word.strip() for word in labels.get(ALLOW, "").split(","))))


def powers_of(privileges: Privileges) -> tuple[tuple[str, str], ...]:
    """Return the privileges that give power over the node: keywords of the swarm's label with the service's labels."""
    requested = (
        ("privileged", PRIVILEGED, privileges.privileged),
        ("devices", DEVICES, bool(privileges.devices)),
        ("host-pid", PID_MODE, "pid" in privileges.host_namespaces),
        ("host-ipc", IPC_MODE, "ipc" in privileges.host_namespaces),
    )
    return tuple((word, label) for word, label, is_requested in requested if is_requested)


def check_allowed(privileges: Privileges, allowed: frozenset[str]) -> None:
    """Reject privileges that the swarm doesn't allow. Raises Forbidden, which says how to allow them."""
    for word, label in powers_of(privileges):
        if word not in allowed:
            raise Forbidden(
                f"service label {label}: this swarm does not allow it (it gives containers power over their node): "
                f"shoal swarm update --allow {','.join(sorted({word, *allowed}))}"
            )
