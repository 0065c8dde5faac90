"""The single files of a project, such as `./.env`, that are mounted writable and that no task has changed.

A pool takes no single file. But these need no copy: the node that takes over gets them from the release again.
"""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.standby.pooling import data_on, is_pooled, is_standby_on, pool_of
from shoal.core.data.volumes.moves.groups import Group, group_of
from shoal.core.data.volumes.moves.obstacles import node_obstacle, placement_obstacle
from shoal.core.data.volumes.sharing import mounts_of
from shoal.core.services.data_sources import is_part_of
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.containers.project_files import sent_files
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.standby import STANDBYS, standby_key


def is_sent(spec: ServiceSpec, path: str) -> bool:
    """Whether a node that starts a service writes the project's files to this path."""
    container = spec.task_template.container_spec
    targets = sent_files(container.labels) if container is not None else {}
    return any(mount.source == path and mount.target in targets for mount in mounts_of(spec, "bind"))


def resent_files(view: SwarmView, node_id: str) -> tuple[str, ...]:
    """Return those that slots have on a node. A file in a pooled folder is copied with that."""
    pool, catalog = pool_of(view, node_id), Catalog(view)
    if not is_standby_on(view):
        return ()

    def is_resent(path: str) -> bool:
        bindings = (binding for binding in catalog.bindings_in_force(path) if binding.node_id == node_id)
        writers = filter(None, (view.service_named(binding.service_name) for binding in bindings))
        return any(is_pooled(writer.spec) and is_sent(writer.spec, path) for writer in writers)

    return tuple(path for path in pool.unchanged_files if not is_part_of(path, pool.stacks) and is_resent(path))


def data_to_copy(view: SwarmView, group: Group, node_id: str) -> tuple[str, ...]:
    """Return what the slots of a group have on a node, and can't do without elsewhere."""
    files = resent_files(view, node_id)
    return data_on(Catalog(view), [source for source in group.volumes if source not in files], node_id)


def groups_without_data(view: SwarmView, node_id: str) -> list[Group]:
    """Return the groups that only such files tie to a node."""
    groups = (group_of(view, (path,), node_id, is_failover=True) for path in resent_files(view, node_id))
    by_volumes = {group.volumes: group for group in groups}
    return [group for group in by_volumes.values() if group.users and not data_to_copy(view, group, node_id)]


def target_without_data(view: SwarmView, group: Group, node_id: str, now_ns: int) -> Node:
    """Return the node that takes such a group over, if possible with the rest of its stack. Raises Conflict."""
    standby = STANDBYS.get(view, standby_key(node_id, stack_label(group.users[0].service.spec)))
    preferred_id = standby.standby_id if standby is not None else ""
    others = [node for node in view.nodes() if node.id != node_id]
    obstacles = []
    for node in sorted(others, key=lambda node: (node.id != preferred_id, node.number)):
        obstacle = node_obstacle(node) or placement_obstacle(view, group, node_id, node, now_ns)
        if not obstacle:
            return node
        obstacles.append(obstacle)
    raise Conflict(obstacles[0] if obstacles else "the swarm has no other node")
