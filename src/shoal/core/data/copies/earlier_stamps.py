"""Converts between a node's stamps and those of Shoal 0.5, which marks a directory with every generation."""

from __future__ import annotations

from shoal.model.base import replace
from shoal.model.volumes.stamps import LocalStamp


def as_loaded(local: LocalStamp) -> LocalStamp:
    return replace(local, marked_generation=local.stamp.generation) if local.is_marked else local


def as_saved(local: LocalStamp) -> LocalStamp:
    """After a downgrade, an earlier mark must not look like a step back in time."""
    return replace(
        local, is_marked=local.marked_generation == local.stamp.generation, expects_files=local.directory.has_files
    )
