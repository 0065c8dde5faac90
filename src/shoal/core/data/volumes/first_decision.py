"""Decides from labels and guesses where a slot's data is, and whether the slot waits for it.

A new slot may have data already. If `db` is renamed to `postgres`, the new service must go where `db` has left the
volume. Any other node would give it an empty one.

The answers are stored in its binding. They are asked for again only when a person has changed what they depend on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.one_copy import keeps_one_copy
from shoal.core.data.volumes.sharing import created_paths
from shoal.core.orchestrate.phase import is_rollback
from shoal.core.placement.requests import avoided_nodes
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import DataSource, has_one_slot, has_source, is_volume_name, runs_once
from shoal.core.services.stateful import is_stateful, is_stateful_by_default
from shoal.core.settings.service import HOME, STATEFUL
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_data_folder
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.records import Binding


class Home(Struct):
    """The nodes to which a task should go because of `source`; usually one.

    `is_own`: its slot has kept data there. Otherwise the volume was made by a user or by another service.
    `left`: an earlier home, whose data the task may be without.
    """

    source: str
    node_ids: tuple[str, ...]
    is_own: bool
    left: Home | None = None


def home_at(binding: Binding, *, is_own: bool = True) -> Home:
    return Home(source=binding.source, node_ids=(binding.node_id,), is_own=is_own)


def should_wait(view: SwarmView, catalog: Catalog, spec: ServiceSpec, sources: Sequence[DataSource]) -> bool:
    """Replicas that share one copy wait for it as a single task would."""
    if is_stateful(spec, sources, view.cluster()):
        return True
    has_volume = any(source.is_plain for source in sources)
    return has_volume and is_stateful_by_default(view.cluster()) and keeps_one_copy(view, catalog, spec)


def single_copy_sources(
    view: SwarmView, catalog: Catalog, spec: ServiceSpec, sources: Sequence[DataSource]
) -> list[str]:
    """Return the sources of which a slot expects the only copy, rather than one for each node."""
    if has_one_slot(spec):
        return [source.name for source in sources]
    is_shared = keeps_one_copy(view, catalog, spec)
    return [source.name for source in sources if source.is_per_slot or (is_shared and source.is_volume)]


def beside_writers(
    view: SwarmView, catalog: Catalog, spec: ServiceSpec, sources: list[str], *, of_jobs: bool = False
) -> Iterator[Home]:
    """Yield where other services have one of these volumes: those that keep running, or else those that run once."""
    for source in filter(is_volume_name, sources):
        for binding in catalog.surviving_bindings(source):
            other = view.service_named(binding.service_name)
            is_other = other is not None and other.spec.name != spec.name and runs_once(other.spec) == of_jobs
            if is_other and has_source(other, binding.slot, source) and may_run_on(spec, view.node(binding.node_id)):
                yield home_at(binding, is_own=False)


def guessed_homes(
    view: SwarmView,
    catalog: Catalog,
    task: Task,
    spec: ServiceSpec,
    sources: list[str],
    awaited_on: Callable[[str], list[str]],
) -> Iterator[Home]:
    """Yield where the data of a slot without a binding may be, the most likely first."""
    yield from beside_writers(view, catalog, spec, sources)
    yield from beside_writers(view, catalog, spec, sources, of_jobs=True)
    # under another slot number, or the name of a service that is gone
    bindings = [binding for name in sources for binding in catalog.surviving_bindings(name)]
    for binding in sorted(bindings, key=lambda binding: -binding.rank):
        name, node = binding.source, view.node(binding.node_id)
        suits = is_volume_name(name) or (is_data_folder(name) and may_run_on(spec, node))
        if binding.service_name == spec.name or (suits and view.service_named(binding.service_name) is None):
            yield home_at(binding)
    # by its name, except where tasks only made it and failed
    for name in sources:
        nodes = (node for node in view.nodes() if name in (node.volumes or ()))
        node_ids = tuple(node.id for node in nodes if may_run_on(spec, node) and node.id not in avoided_nodes(task))
        if node_ids:
            yield Home(source=name, node_ids=node_ids, is_own=False)
    # where a reader is about to create it
    for name in sources:
        for node_id in awaited_on(name):
            if may_run_on(spec, view.node(node_id)):
                yield Home(source=name, node_ids=(node_id,), is_own=False)


def asks_for_new_home(service: Service, binding: Binding | None) -> bool:
    """Whether a person has set `shoal.home` since a slot was bound. A rollback only brings an old label back."""
    labels = service.spec.labels
    is_same = binding and binding.home_label == HOME.of(labels) and binding.rank >= service.meta.created_version
    return not (is_same or is_rollback(service) or STATEFUL.of(labels) is False)


def home_by_label(view: SwarmView, service: Service, spec: ServiceSpec, source: str, found: Home | None) -> Home:
    """Return the home that `shoal.home` names. `found`: where the data has been so far."""
    node = labelled_home(service.spec, view)
    node_id = node.id if node is not None else HOME.of(service.spec.labels)
    home = Home(source=source, node_ids=(node_id,), is_own=True)
    if found is None or node_id in found.node_ids:
        return home
    # a folder that the node doesn't create must have been copied there, or the task won't start
    if is_volume_name(found.source) or found.source in created_paths(spec):
        return replace(home, left=found)
    return home


def labelled_home(spec: ServiceSpec, view: SwarmView) -> Node | None:
    """Return the node that a service's label names. Of several with that host name, one that is up comes first.

    A move or a restore leaves the label as it is, so that it makes no revision, and redirects it instead.
    """
    name, service, catalog = HOME.of(spec.labels), view.service_named(spec.name), Catalog(view)
    if not name:
        return None
    for binding in reversed(catalog.firm_bindings_of_service(spec.name)):
        node = view.node(binding.node_id)
        has_moved = name in binding.former_homes and service is not None and binding.rank > service.meta.created_version
        if (has_moved and may_run_on(spec, node)) or name in catalog.copy_of(binding).former_node_ids:
            return node
    named = (node for node in view.nodes() if node.description.hostname == name)
    return view.node(name) or min(named, key=is_down, default=None)
