"""Whether a damaged copy may be used, and what users are told about it.

For example, a volume becomes empty while its task runs. The next task may start on it, unless the data is precious. But
it is neither backed up nor moved until a person accepts it.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.data.copies.care import Care
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.generations import counted_damage
from shoal.core.settings.service import BACKUP_EXTERNAL
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.waits import damage_wait, wait_remedy
from shoal.core.view import SwarmView
from shoal.model.status.waits import Wait
from shoal.model.volumes.records import DataCopy, damage_word
from shoal.model.volumes.stamps import EMPTIED_IN_USE, REPLACEMENTS, Damage


def damage_kinds_to_refuse(view: SwarmView, catalog: Catalog, source: str, node_id: str) -> tuple[str, ...]:
    """Return the damage on which a task that waits for its data must not start."""
    counted = counted_damage(view, catalog.copy_on(source, node_id))
    if counted and catalog.care(source) == Care.REBUILT:
        return tuple(damage for damage in counted if damage not in REPLACEMENTS)
    if Damage.EMPTIED in counted and catalog.care(source) == Care.PRECIOUS:
        return (*counted, EMPTIED_IN_USE)
    return counted


def sources_with_accepted_damage(view: SwarmView, sources: Iterable[str], node_id: str) -> tuple[str, ...]:
    """Return what counts as the data although its node may see damage."""
    catalog = Catalog(view)
    return tuple(source for source in sources if _is_damage_accepted(catalog, source, node_id))


def _is_damage_accepted(catalog: Catalog, source: str, node_id: str) -> bool:
    care, stamp = catalog.care(source), catalog.stamp(source, node_id)
    if care == Care.REPLACEABLE or (care == Care.REBUILT and stamp.is_rebuilt):
        return True
    return stamp.is_emptied_in_use and catalog.copy_on(source, node_id).is_accepted


def wait_for_copy(view: SwarmView, source: str, copy: DataCopy) -> Wait:
    writers = filter(None, map(view.service, copy.service_ids))
    is_self_saved = any(BACKUP_EXTERNAL.of(service.spec.labels) for service in writers)
    return damage_wait(source, copy.hostname, damage_word(copy), is_self_saved=is_self_saved)


def damage_obstacle(view: SwarmView, sources: Iterable[str], node_id: str) -> str:
    """Return why a node's data must not be backed up or moved: the result would pass for the current data."""
    catalog = Catalog(view)
    for source in sources:
        copy = catalog.copy_on(source, node_id)
        if copy.is_damaged:
            wait = wait_for_copy(view, source, copy)
            return f"{source_text(source)} on node {copy.hostname} {wait.details['damage']}; {wait_remedy(wait)}"
    return ""
