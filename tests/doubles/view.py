"""A view of the store for decisions that read one or two things of it."""

from __future__ import annotations

from types import SimpleNamespace


def view_with(**lookups):
    """Return a view that has only these methods, so that a test fails if its subject reads anything else."""
    return SimpleNamespace(**lookups)
