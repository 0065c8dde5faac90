"""Says before a deployment which of its services would wait for a lost host in spite of standby copies."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.standby.pooling import is_pooled, is_standby_on, pool_of, pooled_sources
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import is_part_of, mounted_data, sources_of, uses_directly
from shoal.core.settings.service import HOME
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Service


def waiting_services(view: SwarmView, services: Iterable[Service]) -> dict[str, str]:
    """Return the reason for each of them, by its name. A swarm of one node has no failovers to speak of."""
    if not is_standby_on(view) or len(list(view.nodes())) < 2:
        return {}
    with_data = [each for each in services if is_pooled(each.spec) and sources_of(each.spec, each.id, 1)]
    reasons = {service.spec.name: reason for service in with_data if (reason := _own_reason(view, service))}
    waiting = [service for service in with_data if service.spec.name in reasons]
    # the list grows, since a service that waits holds up further ones
    for service in waiting:
        for other in with_data:
            if other.spec.name not in reasons and (_is_tied(other, service) or _is_tied(service, other)):
                reasons[other.spec.name] = f"it shares data with {service.spec.name}"
                waiting.append(other)
    return reasons


def _own_reason(view: SwarmView, service: Service) -> str:
    spec = service.spec
    copied = pooled_sources(spec, service.id, 1)
    for source in _written_sources(service):
        if not is_part_of(source, copied) or _was_refused(view, service, source):
            return f"{source_text(source)} gets no standby copy"
    if sum(may_run_on(spec, node) for node in view.nodes()) == 1:
        return "only one node may run it"
    return ""


def _written_sources(service: Service) -> list[str]:
    # with a home, what it only reads would count too
    spec = replace(service.spec, labels=HOME.removed_from(service.spec.labels))
    return [source.name for source in sources_of(spec, service.id, 1)]


def _was_refused(view: SwarmView, service: Service, source: str) -> bool:
    """Whether its node couldn't put it into the pool, such as a single file that a task has changed."""
    pool = pool_of(view, Catalog(view).node_id(service.spec.name, 1, source))
    return source in pool.move_errors and source not in pool.unchanged_files


def _is_tied(user: Service, writer: Service) -> bool:
    seen, written = mounted_data(user.spec, user.id, 1), mounted_data(user.spec, user.id, 1, written=True)
    return uses_directly(seen, written, mounted_data(writer.spec, writer.id, 1, written=True))
