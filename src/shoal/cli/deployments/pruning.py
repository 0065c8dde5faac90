"""Chooses which pruned services may keep running until the verdict. Pure.

A renamed site then serves until its successor works. That is impossible if the successor needs something of it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.cli.stacks.write_order import blocks
from shoal.core.settings.service import has_schedule
from shoal.lib.json_types import ReadOnlyJson


def reason_to_go_first(pruned: ReadOnlyJson, written: Mapping[str, ReadOnlyJson], present: Collection[str]) -> str:
    """Return why a service must be removed before these specs are written; empty if it can stay until they work."""
    for name, spec in written.items():
        if name not in present and has_schedule(spec["Labels"]) and has_schedule(pruned.get("Labels") or {}):
            return f"{name} may do the same work on its schedule"
        if blocks(pruned, spec):
            return f"{name} takes its port"
        if not _written_sources(pruned).isdisjoint(_written_sources(spec)):
            return f"{name} writes to its data"
        if not _aliases(pruned).isdisjoint(_aliases(spec)):
            return f"{name} takes its name in a network"
    resources = pruned["TaskTemplate"].get("Resources") or {}
    has_reservations = any((resources.get("Reservations") or {}).values())
    return "the others may need what it has reserved" if written and has_reservations else ""


def _written_sources(spec: ReadOnlyJson) -> set[str]:
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    return {mount["Source"] for mount in mounts if mount.get("Source") and not mount.get("ReadOnly")}


def _aliases(spec: ReadOnlyJson) -> set[str]:
    """Clients would reach both services by such a name, as by a `container_name` that has stayed."""
    networks = spec["TaskTemplate"].get("Networks") or ()
    return {alias for network in networks for alias in network.get("Aliases") or ()}
