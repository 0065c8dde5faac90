"""Names the data that a rollback or an update puts back into use, since it lacks what was written meanwhile.

For example, a database went from the volume `pg15` to `pg16` a week ago. A rollback mounts `pg15` again, and starts
well, but without that week's orders.
"""

from __future__ import annotations

from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import tasks_using
from shoal.core.services.data_sources import mounted_data, planned_slots
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.language.texts import age_text
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Service
from shoal.model.volumes.records import CopyState


def returning_data(view: SwarmView, service: Service, now_ns: int) -> list[str]:
    """Return a warning for each volume or folder that no service writes to now. `service`: as it is going to be."""
    homes, warnings = Homes(view), []
    names: set[str] = set()
    for slot in planned_slots(service):
        names.update(mounted_data(service.spec, service.id, slot, written=True))
    for name in sorted(names):
        if homes.writers_of(name):
            continue
        for copy in homes.catalog.copies(name):
            is_in_use = any(task.is_wanted for task in tasks_using(view, (name,), copy.node_id))
            if homes.catalog.firm_bindings_on(name, copy.node_id) and copy.state == CopyState.CURRENT and not is_in_use:
                age = age_text(max(now_ns - copy.generation, 0) / SECOND_NS).lower()
                when = f"{age} ago" if copy.generation else "at an unknown time"
                warnings.append(
                    f"service {service.spec.name} returns to {source_text(name)} on node {copy.hostname}, "
                    f"which was last used {when} and lacks whatever was written elsewhere since"
                )
    return warnings
