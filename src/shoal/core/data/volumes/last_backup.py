"""Looks up the backups that are recorded under a volume or folder. `backups/saved_data.py` writes them."""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.view import SwarmView
from shoal.model.backups import SAVED_DATA, SavedCopy, SavedData


def last_saved(view: SwarmView, catalog: Catalog, name: str, node_id: str) -> SavedCopy | None:
    """Return the newest backup of a node's copy; for data that is on no node, of any copy."""
    own = (saved for saved in saved_copies(view, name) if is_of_copy(catalog, name, saved, node_id))
    return max(own, key=lambda saved: saved.snapshot.at_ns, default=None)


def saved_copies(view: SwarmView, name: str) -> tuple[SavedCopy, ...]:
    return (SAVED_DATA.get(view, name) or SavedData()).copies


def is_of_copy(catalog: Catalog, name: str, saved: SavedCopy, node_id: str) -> bool:
    """Bindings follow moves and restores, and outlive their services."""
    if not node_id:
        return True
    if saved.node_id:
        return catalog.holder(name, saved.node_id) == node_id
    binding = catalog.newest_binding(saved.service_name, saved.slot, name)
    bindings = [binding] if binding is not None else catalog.bindings_in_force(name)
    return all(each.node_id == node_id for each in bindings)
