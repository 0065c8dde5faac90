"""The build cache in Docker's format."""

from __future__ import annotations

from shoal.core.build.cache import CacheRecord
from shoal.lib.json_types import Json
from shoal.lib.units import format_time


def cache_view(record: CacheRecord) -> Json:
    """Return an entry of `docker system df`."""
    return {
        "ID": record.id,
        "Parents": list(record.parents) or None,
        "Type": record.kind,
        "Description": record.description,
        "InUse": record.in_use,
        "Shared": record.shared,
        "Size": record.size_bytes,
        "CreatedAt": format_time(record.created_at_ns),
        "LastUsedAt": format_time(record.last_used_at_ns) if record.last_used_at_ns else None,
        "UsageCount": record.usage_count,
    }
