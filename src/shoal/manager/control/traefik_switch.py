"""Gives services their routes, or takes them away, when the swarm begins or ceases to read Traefik's labels."""

from __future__ import annotations

from shoal.core.routes.admission import check_switched, with_traefik_mark, without_traefik_mark
from shoal.core.routes.settings import settings_of
from shoal.errors import InvalidArgument
from shoal.manager.control.service_plans import check_has_ingress, with_spec
from shoal.manager.routes.checks import check_routes
from shoal.model.actions import Action, Replace
from shoal.model.objects import Cluster
from shoal.store.view import View


def switch_traefik_labels(view: View, changed: Cluster, now_ns: int) -> list[Action]:
    """Return the updates of services that follow from a change of the swarm.

    Raises:
        InvalidArgument: the labels of some services can't become routes; it names them all.
    """
    settings = settings_of(changed)
    if settings.reads_traefik_labels == settings_of(view.cluster()).reads_traefik_labels:
        return []
    specs = {
        each.id: with_traefik_mark(each.spec, settings)
        if settings.reads_traefik_labels
        else without_traefik_mark(each.spec)
        for each in view.services()
    }
    affected = [each for each in view.services() if specs[each.id] != each.spec]
    refusals = []
    for service in affected if settings.reads_traefik_labels else ():
        spec = specs[service.id]
        try:
            check_switched(spec, list(specs.values()), settings)
            check_has_ingress(view, spec)
            check_routes(view, spec)
        except InvalidArgument as error:
            refusals.append(f"service {spec.name}: {error.message}")
    if refusals:
        raise InvalidArgument("\n".join(("--traefik-labels: nothing was changed", *refusals)))
    return [
        Replace(object=with_spec(view, each, specs[each.id], now_ns), expected_version=each.meta.version)
        for each in affected
    ]
