"""The findings about pools and standby copies, and what the loss of a node would cost in spite of them."""

from __future__ import annotations

import shlex
import zlib
from collections.abc import Iterator
from typing import NamedTuple

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.copies.dead_pools import has_lost_data
from shoal.core.data.standby.copies import OVERDUE_AGE_NS, PROMISED_AGE_NS, choose_standby, services_of_copy
from shoal.core.data.standby.failover import parts_of, target_obstacle
from shoal.core.data.standby.leases import (
    binds,
    failover_after_ns,
    last_write_ns,
    reason_not_to_bind,
    reason_to_await_person,
)
from shoal.core.data.standby.pooling import is_pooled, is_standby_on, left_behind, pool_of, pooled_sources
from shoal.core.data.standby.resent_files import data_to_copy, is_sent, resent_files, target_without_data
from shoal.core.data.standby.update_snapshots import missed_snapshots
from shoal.core.data.volumes.inventory import Entry, Inventory
from shoal.core.data.volumes.moves.groups import Groups
from shoal.core.databases.redis import keeps_writes_in_memory
from shoal.core.services.data_sources import is_folder, is_part_of
from shoal.core.settings.service import OWN_FOLDERS
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.language.host_paths import is_data_folder
from shoal.lib.units import moment_text
from shoal.model.findings import causes
from shoal.model.objects import Node, node_name
from shoal.model.status.finding import Finding, listed
from shoal.model.status.remedies import RemedyStep
from shoal.model.volumes.standby import NODE_POOLS, POOL_LEASES, RENEWALS, STANDBYS, NodePool, Standby

_AWAIT_STANDBY = RemedyStep("bring that node back; after a minute, any other one takes its place")
_MAKE_RUNNABLE = RemedyStep("let a second node run these services: give it what they lack, or relax their constraints")


class Protection(NamedTuple):
    """What a failover would save of a volume or folder. `lost_ns`: how far back it would go.

    `why_manual`: why it needs a person, although the swarm has automatic failovers.
    """

    standby: str
    lost_ns: int
    obstacle: str
    is_automatic: bool
    why_manual: str = ""


def protection_of(view: SwarmView, groups: Groups, source: str, node_id: str, now_ns: int) -> Protection | None:
    if source in resent_files(view, node_id):
        return _protection_of_file(view, groups, source, node_id, now_ns)
    for standby in STANDBYS.all(view).values():
        if standby.node_id == node_id and is_part_of(source, standby.sources):
            name = node_name(view.node(standby.standby_id), standby.standby_id)
            parts = (part for part in parts_of(view, groups, standby, now_ns) if is_part_of(source, part.sources))
            obstacle = next((part.hindrance for part in parts), "")
            why_manual = _why_manual(view, standby, source, now_ns) if failover_after_ns(view) else ""
            is_automatic = bool(failover_after_ns(view)) and not why_manual
            return Protection(name, _lost_ns(view, standby, now_ns), obstacle, is_automatic, why_manual)
    return None


def _lost_ns(view: SwarmView, standby: Standby, now_ns: int) -> int:
    """The loss stops growing once a lease has ended the writers."""
    if not standby.behind_since_ns:
        return PROMISED_AGE_NS
    lease, renewal = POOL_LEASES.get(view, standby.node_id), RENEWALS.get(view, standby.node_id)
    is_stopped = has_lost_data(view, standby.node_id) and all(binds(lease, each) for each in standby.sources)
    if lease is not None and renewal is not None and is_stopped and not renewal.obstacle:
        return min(now_ns, last_write_ns(lease, renewal.at_ns)) - standby.behind_since_ns
    return now_ns - standby.behind_since_ns


def _why_manual(view: SwarmView, standby: Standby, source: str, now_ns: int) -> str:
    node, renewal = view.node(standby.node_id), RENEWALS.get(view, standby.node_id)
    if node is not None and has_lost_data(view, node.id):
        reason = reason_to_await_person(view, node, now_ns) or (renewal.obstacle if renewal is not None else "")
    else:
        reason = reason_not_to_bind(view, standby, now_ns)
    is_bound = binds(POOL_LEASES.get(view, standby.node_id), source)
    return reason or ("" if is_bound else "no lease binds its writers")


def _protection_of_file(view: SwarmView, groups: Groups, path: str, node_id: str, now_ns: int) -> Protection | None:
    group = groups.of((path,), node_id, is_failover=True)
    if data := data_to_copy(view, group, node_id):
        return protection_of(view, groups, data[0], node_id, now_ns)
    try:
        target = target_without_data(view, group, node_id, now_ns)
    except Conflict:
        return None
    node = view.node(node_id)
    is_automatic = node is not None and not reason_to_await_person(view, node, now_ns)
    return Protection(node_name(target, target.id), PROMISED_AGE_NS, "", is_automatic)


def standby_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    for node_id, pool in NODE_POOLS.all(view).items():
        node = view.node(node_id)
        if node is None or is_down(node):
            continue
        if pool.error:
            yield causes.FAILING_POOL.about(node, why=pool.error)
        elif pool.is_short_of_space:
            yield causes.FULL_POOL.about(node)
        if not is_standby_on(view):
            for source, error in pool.move_errors.items():
                yield causes.STILL_POOLED.about(source, node=node_name(node, node_id), node_id=node_id, why=error)
        else:
            yield from _subvolume_findings(node, pool)
        yield from _lease_findings(view, node, now_ns)
        yield from _folder_findings(view, node)
    if not is_standby_on(view):
        return
    yield from missed_snapshots(view, now_ns)
    groups = Groups(view)
    for standby in STANDBYS.all(view).values():
        node = view.node(standby.node_id)
        if node is not None and not has_lost_data(view, node.id):
            yield from _copy_findings(view, groups, standby, now_ns)
    yield from _uncopied_findings(view)


def _folder_findings(view: SwarmView, node: Node) -> Iterator[Finding]:
    if folders := ", ".join(sorted(filter(is_folder, pool_of(view, node.id).stacks))):
        # once it is accepted, a further folder brings it back
        key = f"{node.id}/{zlib.crc32(folders.encode())}"
        yield causes.POOLED_FOLDERS.about("pooled-folders", node=node_name(node, node.id), folders=folders, key=key)


def _copy_findings(view: SwarmView, groups: Groups, standby: Standby, now_ns: int) -> Iterator[Finding]:
    services = services_of_copy(view, groups, standby)
    names, subject = [service.spec.name for service in services], standby.stack or standby.hostname
    what = f"{f'stack {standby.stack}' if standby.stack else 'the services'} on node {standby.hostname}"
    has_target = choose_standby(view, standby, now_ns, services) is not None
    obstacle = standby.error if has_target else "no other node with a pool is up and not drained"
    advice = []
    for node in view.nodes() if standby.refused_by else ():
        if node.id != standby.node_id and (in_the_way := _outdated_data(view, node)):
            obstacle += f"; {node_name(node, node.id)} keeps outdated data of {listed(list(dict(in_the_way)))}"
            advice += [step for _, step in in_the_way]
    why = obstacle or "it is still being copied"
    if not standby.standby_id:
        since_ns = STANDBYS.created_at_ns(view, standby.key) + OVERDUE_AGE_NS
        has_other_node = any(node.id != standby.node_id for node in view.nodes())
        if obstacle and has_other_node and since_ns < now_ns:
            down_node_id = "" if has_target else next((node.id for node in view.nodes() if is_down(node)), "")
            yield causes.LOST_STANDBY.about(
                subject,
                since_ns,
                services=names,
                advice=advice,
                down_node_id=down_node_id,
                what=what,
                why=why,
                key=standby.key,
            )
        else:
            yield causes.NO_STANDBY.about(subject, services=names, advice=advice, what=what, why=why, key=standby.key)
        return
    if standby.behind_since_ns and now_ns - standby.behind_since_ns > OVERDUE_AGE_NS:
        moment = moment_text(standby.behind_since_ns)
        since_ns = standby.behind_since_ns + OVERDUE_AGE_NS
        yield causes.LAGGING_STANDBY.about(
            subject, since_ns, services=names, advice=advice, what=what, moment=moment, why=why, key=standby.key
        )
    else:
        yield from _refusal_findings(view, groups, standby, now_ns)
    for service in services:
        if keeps_writes_in_memory(service.spec):
            yield causes.UNWRITTEN_DATA.about(service)


def _outdated_data(view: SwarmView, node: Node) -> list[tuple[str, RemedyStep]]:
    """Return the volumes of which a node keeps data that no service uses, each with the step that removes it."""
    pool, steps = pool_of(view, node.id), []
    in_place = [name for name in left_behind(view, node.id, pool.stacks) if not is_folder(name)]
    for names, flags in ((in_place, ()), (pool.replaced, ("--replaced",))):
        for name in names:
            command = shlex.join(["shoal", "volume", "rm", "--node", node_reference(view, node), *flags, name])
            steps.append((name, RemedyStep(f"if you need nothing from the outdated {name}, make room with", command)))
    return steps


def _refusal_findings(view: SwarmView, groups: Groups, standby: Standby, now_ns: int) -> Iterator[Finding]:
    general = _AWAIT_STANDBY if target_obstacle(view, standby) else _MAKE_RUNNABLE
    for part in parts_of(view, groups, standby, now_ns):
        if part.hindrance and part.sources:
            waiting = (item for item in _uncopied(view) if item.node_id == standby.node_id)
            of_part = (item for item in waiting if item.service.spec.name in part.services)
            advice = [step for item in of_part for step in _advice(item)]
            yield causes.REFUSED_FAILOVER.about(
                standby.stack or standby.hostname,
                services=part.services,
                what=f"{', '.join(part.services or part.sources)} on node {standby.hostname}",
                why=part.hindrance,
                advice=dict.fromkeys(advice or [general]),
                key=f"{standby.key}/{part.sources[0]}",
            )


def _uncopied(view: SwarmView) -> Iterator[Entry]:
    covered = {node.id: (*pool_of(view, node.id).stacks, *resent_files(view, node.id)) for node in view.nodes()}
    for item in Inventory(view).entries:
        if is_pooled(item.service.spec) and item.node_id and not is_part_of(item.name, covered.get(item.node_id, ())):
            yield item


def _belongs_in_pool(item: Entry) -> bool:
    spec = item.service.spec
    return any(is_part_of(item.name, pooled_sources(spec, item.service.id, slot)) for slot in (item.slot, 1))


def _advice(item: Entry) -> list[RemedyStep]:
    """Return how data that isn't meant for the pool gets a copy."""
    spec = item.service.spec
    if _belongs_in_pool(item):
        step = RemedyStep(f"if {item.name} is a single file, mount its folder in {spec.name}, or make it read-only")
        return [step] if is_sent(spec, item.name) else []
    if not is_data_folder(item.name):
        return [
            RemedyStep(
                f"mount a named volume without options at {item.mount.target} of {spec.name}, or make it read-only"
            )
        ]
    label = f"{OWN_FOLDERS.label}={','.join((*OWN_FOLDERS.of(spec.labels), item.mount.target))}"
    return [
        RemedyStep(f"if no program of the host uses {item.name}, deploy {spec.name} with {label} in its deploy.labels"),
        RemedyStep(f"if {spec.name} only reads it, mount it read-only, and put it on the other hosts too"),
    ]


def _uncopied_findings(view: SwarmView) -> Iterator[Finding]:
    """Name the data that is in no pool."""
    for item in _uncopied(view):
        pool = pool_of(view, item.node_id)
        why = pool.error or pool.move_errors.get(item.name) or "it has yet to enter the pool"
        if not _belongs_in_pool(item):
            why = "only plain volumes, and folders that Shoal has created, are copied"
        what = f"{source_text(item.name)} on node {node_name(view.node(item.node_id), item.node_id)}"
        key, services = f"{item.node_id}/{item.name}", (item.service.spec.name,)
        yield causes.NO_STANDBY.about(item.name, services=services, what=what, why=why, key=key, advice=_advice(item))


def _subvolume_findings(node: Node, pool: NodePool) -> Iterator[Finding]:
    for source in pool.with_subvolumes:
        what = f"a part of {source_text(source)} on node {node_name(node, node.id)}"
        why = "a task has made a subvolume of btrfs there, which snapshots leave out"
        advice = [RemedyStep("let that program use plain directories")]
        yield causes.NO_STANDBY.about(source, what=what, why=why, key=f"{node.id}/{source}/subvolume", advice=advice)


def _lease_findings(view: SwarmView, node: Node, now_ns: int) -> Iterator[Finding]:
    """A copy that is missing or old, and services that can't run elsewhere, have findings of their own."""
    if not failover_after_ns(view):
        return
    lease = POOL_LEASES.get(view, node.id)
    copies = (each for each in STANDBYS.all(view).values() if each.node_id == node.id and each.movable)
    reasons = [reason_not_to_bind(view, each, now_ns) for each in copies if not each.behind_since_ns]
    if why := next(filter(None, reasons), (lease.error or lease.refusal) if lease is not None else ""):
        yield causes.MANUAL_FAILOVER.about(node, why=why)
