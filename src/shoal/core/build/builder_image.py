"""Decides when a node looks for a newer image of its builder, which runs with all privileges."""

from __future__ import annotations

from shoal.lib.units import DAY_NS
from shoal.model.containers.container import ImageRecord

RENEWAL_NS = 30 * DAY_NS
# so that not every build waits for a registry that is away
RETRY_NS = DAY_NS


def is_due_for_renewal(reference: str, image: ImageRecord, tried_at_ns: int, now_ns: int) -> bool:
    """An image that was loaded or built here stays, since a registry may have a stranger's under the same name."""
    is_pinned = "@" in reference or image.id.removeprefix("sha256:").startswith(reference.removeprefix("sha256:"))
    was_pulled = bool(image.digests)
    is_old = now_ns - image.tagged_at_ns >= RENEWAL_NS
    return was_pulled and not is_pinned and is_old and now_ns - tried_at_ns >= RETRY_NS
