"""Who has had a name longest, when services of several stacks have it on one network.

Nobody asks for the alias `api` that a deployment gives to `shop_api`, so it must not take requests from an earlier
`api`. A service's rank for an alias is the version of the store at its creation, unless it came late to that alias. The
lowest rank is the oldest.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.services.data_sources import expanded_source
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL, is_short_name
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.objects import Service
from shoal.model.records import RecordKind
from shoal.model.specs import ServiceSpec


class LateAliases(Struct):
    """The aliases that a service took by an update while other stacks had them. `ranks`: by `NETWORK_ID/ALIAS`."""

    ranks: dict[str, int] = {}


# by service id
LATE_ALIASES = RecordKind("late-aliases", LateAliases)


def aliases_of(spec: ServiceSpec) -> set[tuple[str, str]]:
    """Return a service's aliases and its host name, in lower case, each after its network."""
    container = spec.task_template.container_spec
    hostname = expanded_source(container.hostname, spec, "", 1) if container is not None else ""
    return {
        (each.target, name.lower().rstrip("."))
        for each in spec.task_template.networks or spec.networks
        for name in (*each.aliases, hostname)
        if name
    }


def rank_of(view: SwarmView, service: Service, network_id: str, name: str) -> int:
    """A service's full name comes before all aliases."""
    if name == service.spec.name.lower():
        return 0
    late = LATE_ALIASES.get(view, service.id) or LateAliases()
    return late.ranks.get(f"{network_id}/{name}", service.meta.created_version)


def alias_ranks(
    view: SwarmView, service: Service, network_id: str, specs: Iterable[ServiceSpec]
) -> tuple[tuple[str, int], ...]:
    """Return the ranks of the aliases that these revisions of a service have on a network."""
    names = {name for spec in specs for target, name in aliases_of(spec) if target == network_id}
    return tuple((name, rank_of(view, service, network_id, name)) for name in sorted(names))


def is_attached(spec: ServiceSpec, network_id: str) -> bool:
    return any(each.target == network_id for each in spec.task_template.networks)


def has_name(spec: ServiceSpec, network_id: str, name: str) -> bool:
    return is_attached(spec, network_id) and (name == spec.name.lower() or (network_id, name) in aliases_of(spec))


def _ranks_of_other_stacks(view: SwarmView, spec: ServiceSpec, network_id: str, name: str) -> list[int]:
    stack = spec.labels.get(NAMESPACE_LABEL)
    others = (each for each in view.services() if each.spec.labels.get(NAMESPACE_LABEL) != stack)
    return [rank_of(view, each, network_id, name) for each in others if has_name(each.spec, network_id, name)]


def plan_late_aliases(view: SwarmView, changed: Service) -> list[Action]:
    """Return what to write with an update, so that an old service isn't taken for an old holder of a new alias."""
    stored, aliases = view.service(changed.id), aliases_of(changed.spec)
    gained = aliases - aliases_of(stored.spec) if stored is not None else ()
    ranks = {
        f"{network_id}/{name}": max(earlier) + 1
        for network_id, name in sorted(gained)
        if (earlier := _ranks_of_other_stacks(view, changed.spec, network_id, name))
    }
    if not ranks:
        return []
    records = LATE_ALIASES.all(view)
    late = LateAliases(ranks=records.get(changed.id, LateAliases()).ranks | ranks)
    removals = (LATE_ALIASES.remove(view, key) for key in records if view.service(key) is None)
    return [LATE_ALIASES.put(view, changed.id, late), *removals]


def alias_warnings(view: SwarmView, service_name: str) -> Iterator[str]:
    """Warn of each alias that another stack had first. A token must not learn which stack that is."""
    service = view.service_named(service_name)
    if service is None or NAMESPACE_LABEL not in service.spec.labels:
        return
    for network_id, name in sorted(aliases_of(service.spec)):
        others = _ranks_of_other_stacks(view, service.spec, network_id, name)
        if others and min(others) < rank_of(view, service, network_id, name):
            is_short = is_short_name(name, service.spec.labels[NAMESPACE_LABEL], service.spec.name)
            reached = "that service" if is_short else "both in turn"
            yield (
                f"service {service_name}: a service outside its stack already has the name {name} on a shared network, "
                f"so other stacks reach {reached} by that name; they reach this one as {service_name}"
            )
