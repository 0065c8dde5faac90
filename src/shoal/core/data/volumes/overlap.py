"""Keeps two tasks of a service off a database server's volume. Pure.

PostgreSQL's own guard compares process ids, which are the same in every container. So with `start-first`, the new
server starts beside the old one, and both write.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.data.volumes.kinds import KindDecision, VolumeKinds, may_have_several_tasks, named_mounts
from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.services.data_sources import all_mounts, may_hold_data
from shoal.core.services.defaults import replicas_of
from shoal.core.services.kept_mounts import is_unnamed
from shoal.core.services.mount_names import names_of_mount, short_name_of
from shoal.core.services.stateful import has_one_writer
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import AUTOSCALE, BLUE_GREEN, REPLACEABLE, STRATEGY, VOLUME_KIND
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, obstacle
from shoal.model.volumes.kinds import VolumeKind

OVERLAP_RISK = "this service starts a new task before the old one stops, so both will write to its volume for a while"
OVERLAP_REMEDY = (
    f"for a database, use the order stop-first in updates and rollbacks; for files, set {VOLUME_KIND}=files"
)


def check_overlap(view: SwarmView, spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    for refusal in overlap_obstacles(view, [spec]):
        raise InvalidArgument(f"service {spec.name}: {refusal.text}")


def overlap_obstacles(view: SwarmView, specs: Sequence[ServiceSpec], *, is_deployed: bool = False) -> Iterator[Effect]:
    """Yield what would put two tasks on one database. What a service has already doesn't keep it from other changes."""
    kinds = VolumeKinds(view, specs)
    for spec in specs:
        yield from _unknown_mounts(spec)
        stored = view.service_named(spec.name)
        is_released = stored is None or not may_overlap(stored.spec) or replaces_all_tasks(stored.spec, spec)
        starts_first = may_overlap(spec) and is_released
        if not starts_first and not may_have_several_tasks(spec):
            continue
        for source, mount, decision in _databases(kinds, spec):
            holds = f"{source_text(source)} holds a database, because {decision.reason}"
            otherwise = "" if decision.is_certain else f"; if it only holds files, add {label_for(spec, [mount])}"
            if starts_first:
                text = (
                    f"{holds}, and with {_overlap_setting(spec)} two tasks would write to it: use the order stop-first"
                )
                yield obstacle(name=spec.name, text=f"{text} in updates and rollbacks{otherwise}")
            elif not _gains_writers(stored, spec, source):
                continue
            elif is_unnamed(mount):
                text = f"{mount.target} holds a database, and further replicas would answer with empty ones"
                remedy = f"keep one replica, or list that path in the label {REPLACEABLE} if it is a cache"
                yield obstacle(name=spec.name, text=f"{text}: {remedy}")
            elif kinds.is_shared_by_replicas(spec, mount, is_deployed=is_deployed):
                text = f"{holds}, and several replicas would write to it: keep one replica, or give each its own volume"
                yield obstacle(
                    name=spec.name,
                    text=f"{text} with {{{{.Task.Slot}}}} in the name{otherwise}",
                    topic="mount",
                    detail=source,
                )


def without_overlap(view: SwarmView, spec: ServiceSpec) -> ServiceSpec:
    """Return a spec that nobody has sent, such as an earlier one, with the order that its databases need."""
    if not may_overlap(spec) or not any(_databases(VolumeKinds(view, [spec]), spec)):
        return spec
    return replace(
        spec,
        labels=STRATEGY.removed_from(spec.labels),
        update_config=spec.update_config and replace(spec.update_config, order="stop-first"),
        rollback_config=spec.rollback_config and replace(spec.rollback_config, order="stop-first"),
    )


def overlap_warning(view: SwarmView, spec: ServiceSpec) -> str:
    """Return a warning if a service's own settings run two tasks on a volume that may be meant for one."""
    if not may_overlap(spec) or not has_one_writer(spec):
        return ""
    kinds = VolumeKinds(view, [spec]).written_by(spec).values()
    return "" if all(each.kind == VolumeKind.FILES for each in kinds) else f"{OVERLAP_RISK}; {OVERLAP_REMEDY}"


def label_for(spec: ServiceSpec, mounts: Sequence[Mount]) -> str:
    """Return the label which says that these mounts hold files."""
    entries = ",".join(f"{short_name_of(spec, mount)}=files" for mount in mounts)
    return f'the label {VOLUME_KIND}: "{entries}"'


def _databases(kinds: VolumeKinds, spec: ServiceSpec) -> Iterator[tuple[str, Mount, KindDecision]]:
    for source, mount in named_mounts(kinds.as_service(spec)):
        if may_hold_data(mount) and (decision := kinds.of(source)).kind == VolumeKind.DATABASE:
            yield source, mount, decision


def _overlap_setting(spec: ServiceSpec) -> str:
    return BLUE_GREEN if STRATEGY.of(spec.labels) == BLUE_GREEN else "start-first"


def _gains_writers(stored: Service | None, spec: ServiceSpec, source: str) -> bool:
    if stored is None or source not in dict(named_mounts(stored)):
        return True
    begins_autoscaling = AUTOSCALE.is_set(spec.labels) and not AUTOSCALE.is_set(stored.spec.labels)
    return begins_autoscaling or replicas_of(spec) > replicas_of(stored.spec)


def _unknown_mounts(spec: ServiceSpec) -> Iterator[Effect]:
    """A misspelt name would leave its volume with another kind than its owner believes."""
    stated = [name for name, _ in VOLUME_KIND.of(spec.labels) if name != "all"]
    known = {name for mount in all_mounts(spec) for name in names_of_mount(spec, mount)} if stated else set()
    for name in stated:
        if name not in known:
            text = f"{VOLUME_KIND}: the service doesn't mount {name}: name one of its volumes or mount points"
            yield obstacle(name=spec.name, text=text, topic="label", detail=VOLUME_KIND.label)
