"""Corrects the home in an earlier spec. Pure.

A deployment gives `web` and `worker` the node of their uploads as their home. Later `worker` is removed, and the
uploads move. If a rollback then brought `worker` back with its old label, it would start empty.
"""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.services.data_sources import mounted_data
from shoal.core.settings.service import HOME
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.specs import ServiceSpec


def with_present_home(view: SwarmView, earlier: ServiceSpec) -> ServiceSpec:
    """A label that the service has now stays, since its own bindings redirect it. So does a host name."""
    home, present = HOME.of(earlier.labels), view.service_named(earlier.name)
    is_unchanged = present is not None and HOME.of(present.spec.labels) == home
    if not home or is_unchanged or view.nodes_named(home):
        return earlier
    catalog = Catalog(view)
    bindings = (binding for name in mounted_data(earlier, "", 1) for binding in catalog.bindings_in_force(name))
    existing = (binding for binding in bindings if not catalog.is_gone(binding))
    newest = max(existing, key=lambda binding: binding.rank, default=None)
    return earlier if newest is None else replace(earlier, labels={**earlier.labels, HOME.label: newest.node_id})
