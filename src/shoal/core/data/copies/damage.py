"""What users are told about a damaged copy."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.data.copies.catalog import Catalog
from shoal.core.settings.service import BACKUP_EXTERNAL
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.waits import damage_wait, wait_remedy
from shoal.core.view import SwarmView
from shoal.model.status.waits import Wait
from shoal.model.volumes.records import DataCopy


def wait_for_copy(view: SwarmView, source: str, copy: DataCopy) -> Wait:
    writers = filter(None, map(view.service, copy.service_ids))
    is_self_saved = any(BACKUP_EXTERNAL.of(each.spec.labels) for each in writers)
    return damage_wait(source, copy.hostname, copy.damage, is_self_saved=is_self_saved)


def damage_and_remedy(view: SwarmView, source: str, copy: DataCopy) -> tuple[str, str]:
    wait = wait_for_copy(view, source, copy)
    return f"{source_text(source)} on node {copy.hostname} {wait.details['damage']}", wait_remedy(wait)


def damage_obstacle(view: SwarmView, sources: Iterable[str], node_id: str) -> str:
    """Return why a node's data must not be backed up or moved: the result would pass for the current data."""
    catalog = Catalog(view)
    for source in sources:
        if (copy := catalog.copy_on(source, node_id)).is_damaged:
            return "; ".join(damage_and_remedy(view, source, copy))
    return ""
