"""Volumes of a node, which outlive containers."""

from __future__ import annotations

from typing import Any

from shoal.model.base import Spec, Struct


class Volume(Struct):
    """A named volume. The `options` of the local driver are type, device and o; a plain directory has none.

    `mountpoint` and `status` are what the driver reports at present.
    """

    name: str
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    created_at_ns: int = 0
    driver: str = "local"
    scope: str = "local"
    mountpoint: str = ""
    status: dict[str, Any] = {}


class VolumeUsage(Struct):
    """The size of a volume, and the number of containers that use it."""

    volume: Volume
    size_bytes: int = 0
    containers: int = 0


class VolumeRequest(Spec):
    """Body of `POST /volumes/create`; an empty name requests a generated one."""

    name: str = ""
    driver: str = ""
    driver_opts: dict[str, str] = {}
    labels: dict[str, str] = {}
    cluster_volume_spec: dict[str, Any] | None = None
