"""Turns the standby copies of a lost node into restores, or says why one can't be used."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.core.data.backups.restores import refuse_other_users
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.dead_pools import has_dead_pool
from shoal.core.data.standby.copies import standbys_of
from shoal.core.data.standby.leases import binds, is_recent
from shoal.core.data.standby.pooling import data_on, is_pooled, pool_of
from shoal.core.data.standby.resent_files import data_to_copy, groups_without_data, resent_files, target_without_data
from shoal.core.data.volumes.inventory import Inventory
from shoal.core.data.volumes.moves.groups import Group, Groups
from shoal.core.data.volumes.moves.obstacles import node_obstacle, placement_obstacle
from shoal.core.data.volumes.moves.requests import refuse_conflicting_move
from shoal.core.data.volumes.ties import tied_together
from shoal.core.services.data_sources import is_part_of, mounted_data, overlap
from shoal.core.services.declarations import newest_deployment
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import FAILOVER
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.silent_nodes import down_since_ns
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.lib.units import moment_text
from shoal.model.base import replace
from shoal.model.objects import node_name
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.stacks.effects import Effect, Kind
from shoal.model.states import TaskState
from shoal.model.volumes.moves import Move
from shoal.model.volumes.standby import POOL, STANDBYS, FailoverPlan, PoolLease, PoolSnapshot, Standby


class Failover(NamedTuple):
    """`move` is None if the plan has an obstacle."""

    plan: FailoverPlan
    move: Move | None = None


class EndedLease(NamedTuple):
    """What an automatic failover relies on: a lease, its last renewal, and a time by which its writers had stopped."""

    lease: PoolLease
    renewed_at_ns: int
    ended_at_ns: int


class Part(NamedTuple):
    """Data of a copy that fails over together, or not at all.

    `obstacle`: why a failover would be refused. `doubt`: why it would have failed when the standby node last looked.
    """

    sources: tuple[str, ...]
    services: tuple[str, ...] = ()
    obstacle: str = ""
    doubt: str = ""

    @property
    def hindrance(self) -> str:
        return self.obstacle or self.doubt


def parts_of(
    view: SwarmView, groups: Groups, standby: Standby, now_ns: int, lease: PoolLease | None = None
) -> list[Part]:
    """Return all that can fail over as one part, and then each group of services that can't.

    So a service that is tied to its host only holds up those with which it shares data. With a `lease`, only
    what that binds can fail over.
    """
    whole = _part(view, groups, standby, data_on(Catalog(view), standby.sources, standby.node_id), now_ns, lease)
    if not whole.hindrance or target_obstacle(view, standby):
        return [whole]
    free, hindered = Part(sources=()), []
    for sources in _tied_sources(groups, whole.sources, standby.node_id):
        # the groups must also fit on the standby node together
        joined = _part(view, groups, standby, (*free.sources, *sources), now_ns, lease)
        if joined.hindrance:
            hindered.append(_part(view, groups, standby, sources, now_ns, lease)._replace(obstacle=joined.obstacle))
        else:
            free = joined
    return [free, *hindered] if free.sources else hindered


def movable_sources(view: SwarmView, groups: Groups, standby: Standby, now_ns: int) -> tuple[str, ...]:
    """Return the data of a copy that a lease may bind."""
    free = next((part for part in parts_of(view, groups, standby, now_ns) if not part.hindrance), Part(sources=()))
    # a standby node's promise must not extend a task's own lease
    leased = (each for each in map(view.service_named, free.services) if each and FAILOVER.of(each.spec.labels))
    shared = {name for each in leased for name in mounted_data(each.spec, each.id, 1, written=True)}
    return tuple(source for source in free.sources if not overlap((source,), shared))


def _tied_sources(groups: Groups, sources: Sequence[str], node_id: str) -> list[tuple[str, ...]]:
    """Split sources so that no service uses data of two parts."""
    parts = tied_together(sources, lambda source: groups.of((source,), node_id, is_failover=True).slots)
    return [tuple(sorted(part)) for part in parts]


def _part(
    view: SwarmView, groups: Groups, standby: Standby, sources: tuple[str, ...], now_ns: int, lease: PoolLease | None
) -> Part:
    group, needed = _group_and_data(view, groups, standby, sources, now_ns)
    services = tuple(dict(group.slots))
    doubt = next(filter(None, map(standby.start_obstacles.get, services)), "")
    obstacle = _obstacle(view, standby, group, needed, now_ns)
    if lease is not None and (unbound := [source for source in needed if not binds(lease, source)]):
        obstacle = obstacle or doubt or f"no lease has stopped the writers of {source_text(unbound[0])}"
    return Part(sources, services, obstacle, doubt)


def target_obstacle(view: SwarmView, standby: Standby) -> str:
    target = view.node(standby.standby_id)
    if target is None:
        return "it has no standby copy"
    obstacle = node_obstacle(target)
    if not obstacle and (pool_of(view, target.id).error or has_dead_pool(view, target.id)):
        obstacle = f"node {node_name(target, target.id)} can't use its pool"
    return obstacle and f"its standby {obstacle}"


def _obstacle(view: SwarmView, standby: Standby, group: Group, needed: tuple[str, ...], now_ns: int) -> str:
    target, obstacle = view.node(standby.standby_id), target_obstacle(view, standby)
    if target is None or obstacle:
        return obstacle
    ends = (standby.node_id, target.id)
    beside = (other for other in STANDBYS.all(view).values() if (other.node_id, other.standby_id) == ends)
    copied = [source for other in beside for source in other.sources]
    for source in needed:
        if not is_part_of(source, copied):
            return f"its services also need {source_text(source)}, of which {node_name(target, target.id)} has no copy"
    draft = Move(id="", volumes=needed, source_id=standby.node_id, target_id=target.id, started_at_ns=now_ns)
    try:
        refuse_other_users(view, draft, needed, target)
    except Conflict as error:
        return error.message
    return placement_obstacle(view, group, standby.node_id, target, now_ns)


def plan_failovers(
    view: SwarmView,
    node_id: str,
    copies: Mapping[str, PoolSnapshot],
    move_ids: Iterator[str],
    now_ns: int,
    ended: EndedLease | None = None,
) -> list[Failover]:
    """Return a failover for each part of a node's copies. `copies`: what the standby nodes have, by their keys.

    Stacks that share a volume have one failover. `ended` is None if a person has decided.
    """
    standbys, failovers = standbys_of(view, node_id), []
    restored: set[str] = set()
    groups = Groups(view)
    for standby in standbys:
        beside = [copies[each.key] for each in standbys if each.key in copies and each.standby_id == standby.standby_id]
        for part in parts_of(view, groups, standby, now_ns, ended.lease if ended is not None else None):
            part = part._replace(sources=tuple(source for source in part.sources if source not in restored))
            if standby.sources and not part.sources:
                continue
            try:
                failover = _failover(view, groups, standby, part, beside, next(move_ids), now_ns, ended)
            except Conflict as error:
                failover = Failover(FailoverPlan(stack=standby.stack, volumes=part.sources, obstacle=error.message))
            failovers.append(failover)
            restored.update(failover.move.volumes if failover.move is not None else ())
    for group in groups_without_data(view, node_id):
        failovers.append(_failover_without_data(view, group, node_id, next(move_ids), now_ns))
    return failovers


def _failover_without_data(view: SwarmView, group: Group, node_id: str, move_id: str, now_ns: int) -> Failover:
    plan = FailoverPlan(stack=stack_label(group.users[0].service.spec), volumes=group.volumes)
    try:
        target = target_without_data(view, group, node_id, now_ns)
        refuse_conflicting_move(view, group.volumes, (target.id,))
    except Conflict as error:
        return Failover(replace(plan, obstacle=error.message))
    move = Move(
        id=move_id,
        volumes=group.volumes,
        shared=group.volumes,
        source_id=node_id,
        target_id=target.id,
        started_at_ns=now_ns,
        slots=group.slots,
        repository=POOL,
    )
    lost = view.node(node_id)
    # until then, the node has said that the files are unchanged
    at_ns = down_since_ns(view, lost) if lost is not None else now_ns
    return Failover(replace(plan, target=node_name(target, target.id), at_ns=at_ns, move_id=move_id), move)


def _failover(
    view: SwarmView,
    groups: Groups,
    standby: Standby,
    part: Part,
    copies: Sequence[PoolSnapshot],
    move_id: str,
    now_ns: int,
    ended: EndedLease | None,
) -> Failover:
    """Raises Conflict. A doubt may be out of date, so the restore finds out by itself."""
    if part.obstacle:
        raise Conflict(part.obstacle)
    group, needed = _group_and_data(view, groups, standby, part.sources, now_ns)
    target = node_name(view.node(standby.standby_id), standby.standby_id)
    refuse_conflicting_move(view, group.volumes, (standby.standby_id,))
    by_source = {source: copy for copy in copies for source in copy.sources}
    for source in needed:
        if source not in by_source:
            raise Conflict(f"node {target} has not named a copy of {source_text(source)}: see shoal status")
    # what a slot only reads may have been filled by hand, but must not replace a volume that the target has
    on_target = [name for node in view.nodes() if node.id == standby.standby_id for name in node.volumes or ()]
    only_read = [name for name in group.volumes if name in by_source and name not in on_target]
    volumes = tuple(sorted({*needed, *(name for name in only_read if not Catalog(view).firm_bindings(name))}))
    at_ns = min(by_source[source].at_ns for source in volumes)
    if ended is not None and not is_recent(at_ns, ended.renewed_at_ns):
        raise Conflict(f"its standby copy is of {moment_text(at_ns)}, more than a minute before the node was lost")
    stacks = sorted({by_source[source].stack for source in volumes} - {""})
    steps = tuple(name for stack in stacks for name in _steps_completed_since(view, stack, at_ns))
    deployments = filter(None, (newest_deployment(view, stack) for stack in stacks))
    files = tuple(path for path in resent_files(view, standby.node_id) if path in group.volumes)
    move = Move(
        id=move_id,
        volumes=volumes + files,
        shared=files,
        source_id=standby.node_id,
        target_id=standby.standby_id,
        started_at_ns=now_ns,
        slots=group.slots,
        repository=POOL,
        snapshots={source: by_source[source].id for source in volumes},
        repeated_steps=steps,
        lost_from_ns=at_ns,
        lost_until_ns=ended.ended_at_ns if ended is not None else 0,
    )
    plan = FailoverPlan(stack=standby.stack, volumes=volumes, target=target, at_ns=at_ns, move_id=move_id)
    is_older = bool(steps) or any(deployment.at_ns > at_ns for deployment in deployments)
    return Failover(replace(plan, is_older_than_release=is_older, repeated_steps=steps), move)


def loss_of(plan: FailoverPlan, hostname: str) -> Effect:
    moment = moment_text(plan.at_ns)
    return Effect(
        kind=Kind.WRITES_ARE_LOST,
        names=tuple(plan.volumes),
        text=f"{', '.join(plan.volumes)} go back to {moment}",
        loss=f"all writes to {', '.join(plan.volumes)} after {moment}",
        remedy=f"if {hostname} is only cut off, it may still take writes, which are lost too: switch it off first",
    )


def data_without_copy(view: SwarmView, node_id: str) -> list[str]:
    """Return what services have on a node, and a failover leaves there. The members of a quorum look after theirs."""
    copied = [source for standby in standbys_of(view, node_id) for source in standby.sources]
    copied += resent_files(view, node_id)
    items = (item for item in Inventory(view).entries if item.node_id == node_id and is_pooled(item.service.spec))
    return sorted({item.name for item in items if not is_part_of(item.name, copied)})


def _group_and_data(
    view: SwarmView, groups: Groups, standby: Standby, sources: Sequence[str], now_ns: int
) -> tuple[Group, tuple[str, ...]]:
    """Return the slots that a failover of these sources moves, and what they need a copy of."""
    group = groups.of(sources, standby.node_id, is_failover=True)
    return _with_followers(view, standby, group, now_ns), data_to_copy(view, group, standby.node_id)


def _with_followers(view: SwarmView, standby: Standby, group: Group, now_ns: int) -> Group:
    """Add those readers above that are of the same stack and can come along, such as the web server of the uploads.

    One that has data of its own fails over with that.
    """
    target = view.node(standby.standby_id)
    for reader in group.readers_above or ():
        spec = reader.service.spec
        may_follow = stack_label(spec) == standby.stack and not reader.volumes
        if target is not None and may_follow and spec.name not in standby.start_obstacles:
            joined = replace(group, users=(*group.users, reader))
            if not placement_obstacle(view, joined, standby.node_id, target, now_ns):
                group = joined
    return group


def _steps_completed_since(view: SwarmView, stack: str, at_ns: int) -> Iterator[str]:
    for service in (each for each in view.services() if stack_label(each.spec) == stack):
        is_step = service.deployed is not None and service.deployed.kind == ServiceKind.ONE_SHOT
        completed = [task for task in view.tasks_of_service(service.id) if task.status.state == TaskState.COMPLETE]
        if is_step and any(task.status.applied_at_ns > at_ns for task in completed):
            yield service.spec.name
