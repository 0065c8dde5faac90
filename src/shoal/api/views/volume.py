"""Converts volumes to Docker's JSON."""

from __future__ import annotations

from shoal.api.views.shared import time_text
from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS
from shoal.model.containers.volume import Volume, VolumeUsage


def volume_view(volume: Volume) -> Json:
    """Return a volume as shown by `GET /volumes/NAME`."""
    return {
        # Docker omits fractions of seconds
        "CreatedAt": time_text(volume.created_at_ns // SECOND_NS * SECOND_NS),
        "Driver": volume.driver,
        "Labels": dict(volume.labels) or None,
        "Mountpoint": volume.mountpoint,
        "Name": volume.name,
        "Options": dict(volume.options) or None,
        "Scope": volume.scope,
        **({"Status": volume.status} if volume.status else {}),
    }


def volume_usage_view(usage: VolumeUsage) -> Json:
    """Return a volume as shown by `GET /system/df`."""
    sizes = {"Size": usage.size_bytes, "RefCount": usage.containers}
    return volume_view(usage.volume) | {"UsageData": sizes}
