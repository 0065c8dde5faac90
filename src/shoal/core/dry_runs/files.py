"""What becomes of a service's files when its tasks go for good."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.data.volumes.keeping import with_keeping
from shoal.core.services.data_sources import all_mounts, is_replaceable, may_hold_data
from shoal.core.services.kept_mounts import is_unnamed
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.model.objects import Service, Task
from shoal.model.stacks.effects import Effect


def file_effects(view: SwarmView, service: Service, tasks: Iterable[Task]) -> Iterator[Effect]:
    """`view` must still have the service. No effect is harmful: with Docker too, such volumes go with their tasks."""
    spec, staying, deleted = service.spec, set[str](), set[str]()
    for task in tasks:
        staying.update(task.status.kept_volumes)
        keeps = with_keeping(view, task).keeps_volumes
        for target in task.status.anonymous_volumes:
            (staying if keeps and not is_replaceable(spec, target) else deleted).add(target)
    for mount in filter(may_hold_data, all_mounts(spec)):
        if is_unnamed(mount):
            staying.add(mount.target)
        elif mount.source:
            yield Effect(text=f"Would keep {source_text(mount.source)} on its node")
    for target in sorted(staying):
        yield Effect(text=f"Would keep the files of {spec.name} at {target} on their node, in an anonymous volume")
    for target in sorted(deleted):
        yield Effect(text=f"Would delete the files at {target} of the tasks of {spec.name} that stop")
