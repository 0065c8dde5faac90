"""The leader's loop for standby copies. It keeps their records, and has all else done beside it."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Iterable, Iterator
from functools import partial

from shoal.core.data.standby.affected_copies import affected_keys
from shoal.core.data.standby.copies import (
    PROMISED_AGE_NS,
    ROUND_SECONDS,
    choose_standby,
    possible_keys,
    services_of_copy,
    wanted_standby,
)
from shoal.core.data.standby.failover import movable_sources
from shoal.core.data.standby.last_copies import plan_last_copy
from shoal.core.data.standby.leases import failover_after_ns
from shoal.core.data.standby.pooling import is_standby_on
from shoal.core.data.volumes.moves.groups import Groups
from shoal.core.data.volumes.moves.outdated import to_set_aside
from shoal.core.tasks.reachability import is_down
from shoal.errors import NotLeader, ShoalError, Unavailable
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult
from shoal.manager.standby.copier import Copier, copy_among
from shoal.manager.standby.pools import PoolTender
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Node, Record, Revision
from shoal.model.states import NodeState
from shoal.model.volumes import calls, pool_calls
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import DATA_RECORDS
from shoal.model.volumes.standby import NODE_POOLS, POOL_LEASES, RENEWALS, STANDBYS, Standby
from shoal.store.store import Planned
from shoal.store.view import View

# for a standby node that couldn't get an image
PREPARATION_RETRY_SECONDS = 60.0
# An image that is pulled by its tag is looked up again each time, and registries limit that.
PREPARATION_SECONDS = 24 * 3600.0
# the loop's keys beside those of the copies
_NODES, _AGES = "nodes", "ages"
_TOPICS = {kind.topic for kind in (STANDBYS, NODE_POOLS, DATA_RECORDS, MOVES)}


class Standbys:
    """A new leader learns the age of each copy from the node that holds it."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._restarting = asyncio.Lock()
        self._sending_all = asyncio.Lock()
        self._started_at_ns = work.store.clock.now_ns()
        # by the key of a copy, as of its last plan
        self._work_for_copies: dict[str, dict[Hashable, Work]] = {}
        self.loop = Reconciler(
            "standby copies",
            work.store,
            work.store.clock,
            ("record", "node", "service", "cluster"),
            only=lambda change: not isinstance(value := change.new or change.old, Record) or value.topic in _TOPICS,
            keys_of_change=lambda view, change: (_NODES, *affected_keys(view, change.old, change.new)),
            all_keys=lambda view: (_NODES, _AGES, *sorted(possible_keys(view))),
            plan=self._plan_keys,
            background=BackgroundWork(self._wanted_work),
        )

    def _plan_keys(self, view: View, keys: Iterable[str], now_ns: int) -> dict[str, ReconcileResult]:
        groups = Groups(view)
        return {key: self._plan(view, groups, key, now_ns) for key in keys}

    def _plan(self, view: View, groups: Groups, key: str, now_ns: int) -> ReconcileResult:
        if key == _NODES:
            return _plan_nodes(view)
        if key == _AGES:
            return self._watch_ages(view, now_ns)
        return self._plan_copy(view, groups, key, now_ns)

    def _watch_ages(self, view: View, now_ns: int) -> ReconcileResult:
        """The age of a copy changes without any write, and so does the time for which its holder has been down."""
        for key, standby in STANDBYS.all(view).items():
            if self._with_lag(standby, now_ns) != standby or is_down(view.node(standby.standby_id)):
                self.loop.wake(key)
        return ReconcileResult(wake_in_seconds=ROUND_SECONDS / 2)

    def _plan_copy(self, view: View, groups: Groups, key: str, now_ns: int) -> ReconcileResult:
        stored, wanted = STANDBYS.get(view, key), wanted_standby(view, key, now_ns)
        actions = plan_last_copy(view, stored, is_wanted=wanted is not None) if stored is not None else []
        if stored is not None:
            self._work_for_copies[key] = dict(self._work_for_copy(view, groups, stored, now_ns))
        else:
            self._work_for_copies.pop(key, None)
            self._work.standby_times_ns.pop(key, None)
            self._work.standby_targets.pop(key, None)
        if wanted is None:
            actions += [STANDBYS.remove(view, key)] if stored is not None else []
        elif (wanted := _with_movable(view, groups, self._with_lag(wanted, now_ns), now_ns)) != stored:
            actions.append(STANDBYS.put(view, key, wanted))
        return ReconcileResult(actions=actions)

    def _with_lag(self, standby: Standby, now_ns: int) -> Standby:
        if not standby.standby_id:
            return standby
        # until its holder answers, a copy that was in time counts as of the latest moment that could mean
        assumed_ns = standby.behind_since_ns or self._started_at_ns
        at_ns = self._work.standby_times_ns.get(standby.key, assumed_ns)
        return replace(standby, behind_since_ns=at_ns if now_ns - at_ns > PROMISED_AGE_NS else 0)

    def _wanted_work(self, view: View) -> dict[Hashable, Work]:
        wanted = {key: work for of_copy in self._work_for_copies.values() for key, work in of_copy.items()}
        for node in view.nodes():
            wanted |= self._work_for_node(view, node)
        return wanted

    def _work_for_node(self, view: View, node: Node) -> Iterator[tuple[Hashable, Work]]:
        if is_down(node):
            return
        has_pool = node.description.has_pool or NODE_POOLS.get(view, node.id) is not None
        if has_pool or is_standby_on(view):
            yield (node.id, "pool", is_standby_on(view)), partial(self._tend, node.id)

    def _work_for_copy(
        self, view: View, groups: Groups, standby: Standby, now_ns: int
    ) -> Iterator[tuple[Hashable, Work]]:
        key, services = standby.key, services_of_copy(view, groups, standby)
        origin, target = view.node(standby.node_id), choose_standby(view, standby, now_ns, services)
        if origin is not None and not is_down(origin) and target is not None:
            self._work.standby_targets[key] = target.id
            yield (key, "copy", target.id), partial(self._copy, key, target.id)
        holder = view.node(standby.standby_id)
        if holder is not None and holder.status.state == NodeState.READY:
            revisions = tuple(filter(None, (view.revision(each.id, each.spec_version) for each in services)))
            revision_ids = (revision.id for revision in revisions)
            yield (key, "images", holder.id, standby.sources, *revision_ids), partial(self._prepare, standby, revisions)

    async def _tend(self, node_id: str) -> None:
        await PoolTender(self._work, node_id, self._note_report, self._restarting).run()

    async def _copy(self, key: str, target_id: str) -> None:
        await Copier(self._work, key, target_id, self._sending_all).run()

    def _note_report(self, node_id: str, found: pool_calls.PoolFound) -> None:
        times_ns = self._work.standby_times_ns
        for key, standby in STANDBYS.all(self._store.view).items():
            if standby.standby_id == node_id and (copy := copy_among(found.snapshots, standby)) is not None:
                times_ns[key] = max(times_ns.get(key, 0), copy.at_ns)

    async def _prepare(self, standby: Standby, revisions: tuple[Revision, ...]) -> float:
        """Have the standby node pull the images of a failover, and check that it has what else they mount."""
        obstacles = {}
        for revision in revisions:
            call = calls.CheckTarget(
                move_id="",
                volumes=standby.sources,
                size_bytes=0,
                revisions=(revision,),
                is_restore=True,
                is_from_pool=True,
                outdated=tuple(to_set_aside(self._store.view, standby.sources, standby.standby_id)),
            )
            try:
                await request_of_node(self._work, standby.standby_id, call)
            except NotLeader:
                raise
            except Unavailable:
                return ROUND_SECONDS
            except ShoalError as error:
                obstacles[revision.spec.name] = error.message

        def plan(view: View) -> Planned[None]:
            stored = STANDBYS.get(view, standby.key)
            if stored is None or stored.start_obstacles == obstacles:
                return Planned((), None)
            return Planned([STANDBYS.put(view, standby.key, replace(stored, start_obstacles=obstacles))], None)

        await self._store.update_with_retries(plan)
        return PREPARATION_RETRY_SECONDS if obstacles else PREPARATION_SECONDS


def _with_movable(view: View, groups: Groups, standby: Standby, now_ns: int) -> Standby:
    if not failover_after_ns(view):
        return replace(standby, movable=())
    holder = view.node(standby.standby_id)
    # after an election, every node is briefly not connected
    if holder is None or holder.status.state != NodeState.READY:
        return standby
    return replace(standby, movable=movable_sources(view, groups, standby, now_ns))


def _plan_nodes(view: View) -> ReconcileResult:
    """Remove the records of nodes that have left."""
    actions: list[Action] = []
    for kind in (NODE_POOLS, POOL_LEASES, RENEWALS):
        node_ids = map(kind.key_of, view.records(kind.topic))
        actions += [kind.remove(view, node_id) for node_id in node_ids if view.node(node_id) is None]
    return ReconcileResult(actions=actions)
