"""Chooses which pruned services may keep running until the verdict. Pure.

A renamed site then serves until its successor works. That is impossible if the successor needs something of it.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Mapping
from itertools import product

import msgspec

from shoal.cli.deployments.write_order import blocks
from shoal.core.services.data_sources import writable_sources
from shoal.core.services.shared_storage import have_common_files, is_shared_volume
from shoal.core.settings.service import has_schedule
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.containers.spec import Mount
from shoal.model.specs import ServiceSpec


def reason_to_go_first(pruned: ReadOnlyJson, written: Mapping[str, ReadOnlyJson], present: Collection[str]) -> str:
    """Return why a service must be removed before these specs are written; empty if it can stay until they work."""
    for name, spec in written.items():
        if name not in present and has_schedule(spec["Labels"]) and has_schedule(pruned.get("Labels") or {}):
            return f"{name} may do the same work on its schedule"
        if blocks(pruned, spec):
            return f"{name} takes its port"
        if _write_to_same_data(pruned, spec):
            return f"{name} writes to its data"
        if not _aliases(pruned).isdisjoint(_aliases(spec)):
            return f"{name} takes its name in a network"
    resources = pruned["TaskTemplate"].get("Resources") or {}
    has_reservations = any((resources.get("Reservations") or {}).values())
    if written and has_reservations:
        return "the others may need what it has reserved"
    return ""


def _write_to_same_data(one: ReadOnlyJson, other: ReadOnlyJson) -> bool:
    """Covers every pair that the managers keep from running at once, since the newer one would never start."""
    ours, theirs = _written_mounts(one), _written_mounts(other)
    if not ours.keys().isdisjoint(theirs):
        return True
    # a file server's export may have a new name
    our_exports = filter(is_shared_volume, ours.values())
    their_exports = filter(is_shared_volume, theirs.values())
    return any(have_common_files(*pair) for pair in product(our_exports, their_exports))


def _written_mounts(spec: ReadOnlyJson) -> dict[str, Mount]:
    sources = writable_sources(msgspec.convert(spec, ServiceSpec), service_id="", slot=1)
    return {posixpath.normpath(source.name): mount for source, mount in sources}


def _aliases(spec: ReadOnlyJson) -> set[str]:
    """Clients would reach both services by such a name, as by a `container_name` that has stayed."""
    networks = spec["TaskTemplate"].get("Networks") or ()
    return {alias for network in networks for alias in network.get("Aliases") or ()}
