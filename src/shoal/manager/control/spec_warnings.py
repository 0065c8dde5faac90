"""Says what may surprise the author of a spec that the swarm has accepted."""

from __future__ import annotations

from shoal.core.data.backups.checks import password_warnings, shared_storage_warnings
from shoal.core.data.volumes.overlap import overlap_warning
from shoal.core.data.volumes.writers import split_warnings
from shoal.core.images.auto_update import following_warning
from shoal.core.networks.aliases import alias_warnings
from shoal.core.routes.admission import route_warnings
from shoal.core.services.drivers import missing_drivers
from shoal.core.validation.service import warnings_of
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.store.view import View


def spec_warnings(view: View, spec: ServiceSpec) -> list[str]:
    """`view`: the store after the write."""
    # not a refusal, since the plugin may be installed afterwards
    missing = missing_drivers(view.find(Node), (spec,))
    return [
        *warnings_of(spec),
        *alias_warnings(view, spec.name),
        *split_warnings(view, spec.name),
        *filter(None, [overlap_warning(view, spec), following_warning(spec)]),
        *password_warnings(view, spec),
        *shared_storage_warnings(view, spec),
        *route_warnings(view, spec),
        *(f"{text}, or install its plugin; until then tasks wait" for text in missing.values()),
    ]
