"""Rewrites a node's own old shapes, as its daemon reads them at its start."""

from __future__ import annotations

from shoal.model.base import replace
from shoal.model.volumes.stamps import LocalStamp


def migrated_stamp(local: LocalStamp) -> LocalStamp:
    """Shoal 0.5 marked a directory with every generation, and only noted that it had. Up to 0.8, all repeat that note.

    A directory that it allowed to be empty counts as in use, so that its task doesn't begin to wait.
    """
    return replace(
        local,
        marked_generation=local.stamp.generation if local.is_marked else local.marked_generation,
        is_in_use=local.is_in_use or (local.may_be_empty and not local.stamp.damage),
        is_marked=False,
        expects_files=False,
        may_be_empty=False,
    )
