"""Which volumes go with a stack, for `shoal stack rm --volumes`.

A removal can't be undone, so only a volume that the stack has created and used alone goes. An external volume or a
folder stays, with the reason. A volume whose service names a repository makes the whole command fail.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.changes import requested_volumes
from shoal.core.data.volumes.moves.requests import refuse_conflicting_move
from shoal.core.services.data_sources import is_folder, mounted_data
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.backups import COVERAGES
from shoal.model.base import Spec
from shoal.model.containers.volume import Volume
from shoal.model.objects import node_name
from shoal.model.volumes.records import Binding


class StackVolume(Spec):
    """A volume or folder of a stack. It is removed, unless it is `kept_because`."""

    name: str
    node_id: str = ""
    node: str = ""
    kept_because: str = ""


def stack_volumes(view: SwarmView, stack: str, found: Mapping[str, Sequence[Volume]]) -> Iterator[StackVolume]:
    """`found`: all volumes of the nodes that have answered. Raises Conflict if some can't be removed now."""
    own = [service for service in view.services() if stack_label(service.spec) == stack]
    mounted = {name for service in own for name in mounted_data(service.spec, service.id, 1, written=True)}
    for node in view.nodes():
        place = node_name(node, node.id)
        if node.id not in found:
            for name in node.volumes or ():
                if name in mounted or name.startswith(f"{stack}_"):
                    raise Conflict(
                        f"node {place} has volume {name}, but doesn't answer: start it, or leave out --volumes"
                    )
        for volume in found.get(node.id, ()):
            if volume.labels.get(NAMESPACE_LABEL) == stack or volume.name in mounted:
                reason = _reason_to_keep(view, stack, volume)
                if not reason:
                    _check_is_expendable(view, volume.name, place)
                yield StackVolume(name=volume.name, node_id=node.id, node=place, kept_because=reason)
    for path in sorted(filter(is_folder, mounted)):
        yield StackVolume(name=path, kept_because="it is a folder of the host")


def _reason_to_keep(view: SwarmView, stack: str, volume: Volume) -> str:
    if volume.labels.get(NAMESPACE_LABEL) != stack:
        return "the stack has not created it"
    for service in view.services():
        spec = service.spec
        patterns = (pattern.replace("{{.Service.Name}}", spec.name) for pattern in requested_volumes(spec))
        is_mounted = any(fnmatchcase(volume.name, re.sub(r"\{\{.*?\}\}", "*", pattern)) for pattern in patterns)
        if is_mounted and stack_label(spec) != stack:
            return "a service outside the stack mounts it"
        if requested_volumes(spec).get(volume.name) == Volume(name=volume.name):
            return "it is external"
    is_shared = any(not _is_of_stack(user, stack) for user in Catalog(view).firm_bindings(volume.name))
    return "a service outside the stack has written to it" if is_shared else ""


def _is_of_stack(binding: Binding, stack: str) -> bool:
    """A name is ambiguous: `shop_x_db` may be of `shop_x`. But no more is known if the binding names no stack."""
    return binding.service_name.startswith(f"{stack}_") if binding.stack is None else binding.stack == stack


def _check_is_expendable(view: SwarmView, name: str, place: str) -> None:
    """Raise Conflict if a volume is being moved, or a service has ever named a repository for it.

    That the swarm's repository covers it says nothing about its worth, since that also covers staging.
    """
    refuse_conflicting_move(view, (name,), ())
    coverage = COVERAGES.get(view, name)
    if coverage is not None and not coverage.is_by_default:
        raise Conflict(
            f"volume {name} was set up for backups, so its data seems to matter: leave out --volumes, "
            f"and then run `shoal volume rm --node {place} {name}` if you are sure"
        )
