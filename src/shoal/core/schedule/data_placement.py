"""The first step of a scheduling round: tasks go to the node that has their data, or wait for a node to return.

For example, `db.1` has its volume on node A. Its next task goes to A, however busy that is. If A is down, a slot that
waits for its data stays pending. Any other starts elsewhere after the failover delay, with a notice that it lacks its
data.

Data that exists nowhere yet gets its first home here too, near the rest of its stack. What this step leaves is placed
by load.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from copy import copy
from functools import cache

from shoal.core.cluster.shutdown import has_said_goodbye
from shoal.core.data.members.homes import nodes_of_other_members
from shoal.core.data.rebuilds import Rebuild, plan_new_home, plan_rebuild
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.first_decision import Home
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.missing import MissingData, missing_wait, new_place
from shoal.core.data.volumes.moves.placement import (
    home_after,
    leaves_by_move,
    move_of,
    reason_to_hold,
    restore_under_way,
    with_availability,
)
from shoal.core.data.volumes.named_storage import drivers_of_shared, mounted_spec, reaches, undefined_volumes
from shoal.core.data.volumes.ordering import awaited_slot, has_ordered_slots
from shoal.core.data.volumes.records import bind_task, update_bindings, update_waits
from shoal.core.data.volumes.shared.attached_disks import (
    disks_of,
    jobs_with_same_files,
    server_to_join,
    servers_with_same_files,
    tasks_on_same_disks,
)
from shoal.core.data.volumes.shared.lost_writers import is_guarded, wait_for_lost_writer
from shoal.core.data.volumes.sharing import is_spread
from shoal.core.data.volumes.writers import Writers
from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.members.quorum import has_members
from shoal.core.placement.failing_nodes import FailingNodes
from shoal.core.placement.filters import first_failure, fits_beside, takes_tasks
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import explain, reasons_against
from shoal.core.placement.requests import avoided_nodes, request_for
from shoal.core.schedule.node_waits import obstacle_of, wait_for_home, wait_for_node
from shoal.core.schedule.plan import (
    ASSIGNED_MESSAGE,
    avoiding_broken_links,
    keep_pending,
    nodes_out_of_reach,
    place_on_connected_nodes,
    placement_patch,
)
from shoal.core.schedule.stranded_peers import STRANDED_PEER_DELAY_NS, stranded_peer
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import (
    DataSource,
    all_mounts,
    has_one_slot,
    is_folder,
    is_part_of,
    mounted_volumes,
    read_volumes,
    runs_once,
    sources_of,
    written_mounts,
)
from shoal.core.services.label_proxies import is_label_proxy
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.services.shared_storage import shared_volumes
from shoal.core.services.stateful import failover_delay_ns
from shoal.core.settings.service import FAILOVER, HOME, STATEFUL
from shoal.core.tasks import data_texts
from shoal.core.tasks.as_in_compose import previous_task_with_volumes
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import has_returned_recently, is_silent, probably_serves
from shoal.core.tasks.waits import new_wait
from shoal.core.view import SwarmView
from shoal.language.texts import duration_text
from shoal.model.actions import Action, PatchTask
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.states import Availability, NodeState, TaskState
from shoal.model.status.waits import Wait, WaitKind
from shoal.model.volumes.moves import MOVES

REBUILD_MESSAGE = "scheduler assigned task to a node on which the other members rebuild its data"
HOME_MESSAGE = "scheduler assigned task to the node that has its data"


class DataPlacement:
    """Decides for the tasks of one round. Modifies `infos`.

    Attributes:
        patches: the decisions.
        others: the tasks that may go to any node.
        crowded: the tasks that only lack room at home, which the task before them may leave.
        wake_at_ns: when the next wait for a node ends.
    """

    def __init__(self, view: SwarmView, infos: dict[str, NodeInfo], now_ns: int) -> None:
        self._view = view
        self._infos = infos
        self._now_ns = now_ns
        self._failing_nodes = FailingNodes(view, infos)
        self._homes = Homes(view)
        self._missing = MissingData(view, self._homes)
        self._companions = Companions(view, self._homes)
        self._writers = Writers(view)
        self._cut_offs = cache(lambda: CutOffs(view))
        self._moves = tuple(MOVES.all(view).values())
        self.patches: list[PatchTask] = []
        self._rebuilds: list[Action] = []
        # service and source of the bindings that this round makes
        self._bound: set[tuple[str, str]] = set()
        # service and node of the members that this round has placed
        self._placed_members: set[tuple[str, str]] = set()
        self._is_serving: dict[str, bool] = {}  # by service id
        self._placed_disks: dict[str, str] = {}  # the nodes of this round, by volume
        self.others: list[Task] = []
        self.crowded: list[Task] = []
        self.wake_at_ns: int | None = None

    def decide(self, tasks: list[Task]) -> None:
        """Decide for pending tasks. Those with a home come first, so that no other task takes their room."""
        self._update_bindings(tasks)
        without_home: list[tuple[Task, Service, tuple[DataSource, ...]]] = []
        for task in tasks:
            service, spec = self._view.service(task.service_id), self._view.revision_of(task).spec
            sources = sources_of(mounted_spec(self._view, spec), task.service_id, task.slot)
            reason = self._obstacle_on_any_node(task, service, spec)
            if reason is not None:
                self._hold(task, reason)
            elif service is None or task.node_id:
                self.others.append(task)
            elif (
                self._waits_for_lost_writer(task, service, self._earlier_on_shared_volumes(task))
                or self._waits_for_lower_slot(task, service)
                or self._follows_data(task, service, sources)
                or self._waits_for_stranded(task, service)
            ):
                continue  # one of these has held or placed it
            elif has_members(service):
                self._place(task, service, self._infos, ASSIGNED_MESSAGE)
            elif (
                self._writers_for(task)
                or self._companions.group_of(service)
                or _attracts_others(service, sources)
                or self._needs_place_by_storage(task)
                or self._node_of_anonymous_volumes(task, service)
            ):
                without_home.append((task, service, sources))
            else:
                self.others.append(task)

        def writers_first(entry: tuple[Task, Service, tuple[DataSource, ...]]) -> tuple[bool, bool]:
            task, _, sources = entry
            return not sources, bool(self._writers_for(task))

        # readers come last, to find their writers placed
        for task, service, sources in sorted(without_home, key=writers_first):
            self._find_first_home(task, service, sources)

    def _obstacle_on_any_node(self, task: Task, service: Service | None, spec: ServiceSpec) -> Wait | None:
        """Return a wait that no choice of a node could end. The task of a global service has no choice."""
        if service is not None and (reason := self._writers.reason_to_wait(task, service)):
            return reason
        if not task.node_id:
            return None
        if restore := restore_under_way(self._view, self._moves, task):
            return restore
        missing = self._missing.of_task(task)
        if missing:
            return missing_wait(self._view, missing[0])
        undefined = undefined_volumes(self._view, spec, task.node_id)
        if undefined:
            return new_wait(WaitKind.UNDEFINED_VOLUME, undefined[0])
        return None

    def with_bindings(self, patches: list[PatchTask]) -> list[Action]:
        """Return the round's final patches, together with what the same entry says about their data."""
        view, catalog = self._view, self._homes.catalog
        by_load = {task.id: task for task in (*self.others, *self.crowded) if self._has_mounts(task)}
        # the tasks that this step has placed are bound already
        final = [self._assigned(by_load[patch.id], patch) if patch.id in by_load else patch for patch in patches]
        for service_id in {service_id for service_id, _ in self._bound}:
            update_waits(view, catalog, service_id)
        return [*catalog.plan(sorted({source for _, source in self._bound})), *self._rebuilds, *filter(None, final)]

    def _has_mounts(self, task: Task) -> bool:
        return bool(all_mounts(self._view.revision_of(task).spec))

    def _update_bindings(self, tasks: list[Task]) -> None:
        """The loop that follows changed labels may not have run yet, for these services or their volumes' writers."""
        specs = {task.service_id: self._view.revision_of(task).spec for task in tasks}
        names = {name for id_, spec in specs.items() for name in mounted_volumes(spec, id_, 1)}
        writer_ids = {writer.id for name in names for writer in self._homes.writers_of(name)}
        for service_id in sorted(specs.keys() | writer_ids):
            update_bindings(self._view, self._homes.catalog, service_id)

    def _wake(self, at_ns: int | None) -> None:
        self.wake_at_ns = min(filter(None, (at_ns, self.wake_at_ns)), default=None)

    def _assigned(self, task: Task, patch: PatchTask, is_rebuilt: bool = False) -> PatchTask | None:
        """Bind a task's slot to the node that it gets, and tell the node what to check; or hold it for damage there."""
        node_id = patch.node_id
        if not node_id:
            return patch
        if not is_rebuilt:
            if damage := self._missing.damage_on(task, node_id):
                return keep_pending(task, damage, self._now_ns)
            expected, refused = self._missing.expected_on(task, node_id), self._missing.refused_on(task, node_id)
            notice = self._missing.notice(task, node_id)
            patch = replace(
                patch,
                data_notice=notice.text,
                starts_empty=notice.starts_empty,
                expected_data=expected,
                refused_damage=refused,
            )
        for source in sources_of(self._view.revision_of(task).spec, task.service_id, task.slot):
            if bind_task(self._view, self._homes.catalog, task, source.name, node_id) or is_rebuilt:
                self._bound.add((task.service_id, source.name))
            if is_rebuilt:
                self._homes.catalog.accept(source.name, node_id)
        return patch

    def _find_first_home(self, task: Task, service: Service, sources: tuple[DataSource, ...]) -> None:
        """Place a task whose data is nowhere yet, if possible on a node that suits all users of that data."""
        # a task that this round has placed meanwhile may have given it one
        home = self._home_of(task, service, sources)
        if home is not None:
            self._go_home(task, service, sources, home)
            return
        # a writer that starts later must be able to join its reader
        partners = [*self._writers_for(task), *self._companions.group_of(service)]
        infos = self._infos
        if partners:
            for user in (service, *partners):
                infos = {node_id: info for node_id, info in infos.items() if may_run_on(user.spec, info.node)}
        node_id = self._place_with_stack(task, service, infos or self._infos)
        if node_id:
            self._homes.placed_readers |= dict.fromkeys(read_volumes(service.spec, service.id, task.slot), node_id)

    def _place_with_stack(
        self, task: Task, service: Service, infos: dict[str, NodeInfo], left: Home | None = None
    ) -> str:
        """Place a task that has no home: with the users of its volumes, or else near the other data of its stack."""
        request = request_for(task, self._view.revision_of(task), service)
        node = self._companions.required_node(task, service)
        if node is not None:
            infos = {node.id: self._infos[node.id]}
            if node.status.state != NodeState.UNKNOWN and not self._will_have_capacity(task, service, node):
                lack = reasons_against(request, infos)
                self._hold(task, wait_for_node(WaitKind.COMPANION_NODE, service.spec.name, node, lack), node.id)
                return ""
        server = server_to_join(self._view, task)
        if server is not None and (node := self._view.node(server.node_id)) is not None:
            infos = {node.id: self._infos[node.id]}
            if node.status.state != NodeState.UNKNOWN and first_failure(request, infos[node.id]):
                owner = self._view.revision_of(server).spec.name
                lack = reasons_against(request, infos)
                self._hold(task, wait_for_node(WaitKind.WRITER_NODE, owner, node, lack))
                return ""
        node_id = self._node_of_anonymous_volumes(task, service)
        if node_id in infos:
            return self._place(task, service, {node_id: infos[node_id]}, ASSIGNED_MESSAGE, left)
        unwanted_ids = avoided_nodes(task) | nodes_out_of_reach(self._view, self._cut_offs(), task)
        end_ids = self._link_ends_to_avoid(task, service, infos)
        near_stack = [each for each in self._companions.preferred_nodes(service) if each not in end_ids]
        for node_id in (*self._nodes_with_disks(task), *near_stack):
            if node_id in infos and node_id not in unwanted_ids and not first_failure(request, infos[node_id]):
                return self._place(task, service, {node_id: infos[node_id]}, ASSIGNED_MESSAGE, left)
        return self._place(task, service, infos, ASSIGNED_MESSAGE, left, end_ids)

    def _link_ends_to_avoid(self, task: Task, service: Service, infos: dict[str, NodeInfo]) -> set[str]:
        """New data ties its services to its node. So it goes to an end of a broken link only if no other node fits."""
        revision, end_ids = self._view.revision_of(task), self._cut_offs().end_ids
        is_tied = sources_of(revision.spec, service.id, task.slot) or self._companions.group_of(service)
        if not end_ids or not is_tied:
            return set()
        request = request_for(task, revision, service)
        has_other_node = any(not first_failure(request, infos[node_id]) for node_id in infos.keys() - end_ids)
        return end_ids if has_other_node else set()

    def _node_of_anonymous_volumes(self, task: Task, service: Service) -> str:
        """Return the node on which a task would inherit volumes, if that can take it soon. No task waits longer."""
        previous = None if task.replaces else previous_task_with_volumes(self._view, task)
        if previous is None:
            return ""
        node = self._view.node(previous.node_id)
        if node is None or node.id in avoided_nodes(task):
            return ""
        is_connecting = node.status.state == NodeState.UNKNOWN
        if is_connecting or self._will_have_capacity(task, service, node):
            return node.id
        return ""

    def _needs_place_by_storage(self, task: Task) -> bool:
        spec = self._view.revision_of(task).spec
        if not all_mounts(spec):
            return False
        view = self._view
        shares_files = servers_with_same_files(view, task) or jobs_with_same_files(view, task)
        return bool(shares_files or disks_of(view, spec) or drivers_of_shared(view, spec))

    def _nodes_with_disks(self, task: Task) -> list[str]:
        """Return the nodes that use a task's volumes on shared storage, or are about to."""
        users = [*tasks_on_same_disks(self._view, task), *jobs_with_same_files(self._view, task)]
        attached = [other.node_id for other in users]
        placed = [self._placed_disks.get(name, "") for name in disks_of(self._view, self._view.revision_of(task).spec)]
        return [*attached, *placed]

    def _home_of(self, task: Task, service: Service, sources: tuple[DataSource, ...]) -> Home | None:
        server = server_to_join(self._view, task) if sources else None
        if server is not None:
            # a job's folders are wherever the server is that has them on shared storage
            of_server = written_mounts(self._view.revision_of(server).spec, server.service_id, server.slot)
            sources = tuple(each for each in sources if not (is_folder(each.name) and is_part_of(each.name, of_server)))
        home = self._homes.of_task(task, service, sources) if sources else None
        return home or self._homes.of_reader(self._view.revision_of(task).spec, service.id, task.slot)

    def _writers_for(self, task: Task) -> list[Service]:
        """Return the services that write what a task only reads, unless it is meant for several nodes."""
        spec = self._view.revision_of(task).spec
        names = read_volumes(spec, task.service_id, task.slot)
        if not names or is_spread(spec):
            return []
        return [writer for name in names for writer in self._homes.writers_of(name)]

    def _waits_for_lower_slot(self, task: Task, service: Service) -> bool:
        """Hold the first task of a stateful slot while a lower one is starting; return whether it is held."""
        if task.slot <= 1 or not has_ordered_slots(service, self._view.cluster()):
            return False
        slot, due_at_ns = awaited_slot(self._view, task, self._homes.slots_of(service.id), self._now_ns)
        if slot:
            self._hold(task, new_wait(WaitKind.LOWER_SLOT, service.spec.name, slot=str(slot)))
        self._wake(due_at_ns)
        return bool(slot)

    def _follows_data(self, task: Task, service: Service, sources: tuple[DataSource, ...]) -> bool:
        """Decide for a task whose data is somewhere, or on its way; return whether it is such a task."""
        home = self._home_of(task, service, sources)
        move = move_of(self._moves, task, service, home)
        if move is not None and (reason := reason_to_hold(self._view, move, service)):
            self._hold(task, reason)
            return True
        is_member = has_members(service) and (move is None or move.has_ended)
        if is_member and (rebuild := plan_rebuild(self._view, self._homes, task, service, self._now_ns)):
            self._rebuild(task, service, rebuild)
            return True
        if move is not None:
            home = home_after(move, task, service, home)
        missing = self._missing.of_task(task)
        if missing:
            node_id = new_place(self._view, missing, home)
            if not node_id:
                self._hold(task, missing_wait(self._view, min(missing, key=lambda volume: len(volume.found_on))))
                return True
            home = Home(source=missing[0].name, node_ids=(node_id,), is_own=True)
        # a recent move or restore leaves no doubt about where the data is
        is_settled = move is not None and (not move.is_tidy or move.ended_at_ns >= task.meta.created_at_ns)
        if not is_settled and (doubt := self._missing.doubt_after_recovery(task, home)):
            self._hold(task, doubt)
        elif home is not None:
            self._go_home(task, service, sources, home, is_moving=move is not None and not move.has_ended)
        return home is not None

    def _rebuild(self, task: Task, service: Service, rebuild: Rebuild) -> None:
        """Start a member that has lost its data on one of the nodes of its `rebuild`, or let it wait."""
        self._wake(rebuild.wake_at_ns)
        if rebuild.waits_for:
            self._hold(task, rebuild.waits_for, rebuild.lost.node_id)
            return
        infos = {node_id: self._infos[node_id] for node_id in rebuild.node_ids}
        # one in each round, so that the next sees it
        if not self._rebuilds and (node_id := self._place(task, service, infos, REBUILD_MESSAGE)):
            self._rebuilds = plan_new_home(self._view, task, service, infos[node_id].node)

    def _home_infos(self, task: Task, service: Service, home: Home) -> dict[str, NodeInfo]:
        """Return the nodes of a home. A task that was only interrupted may return to one that takes no new tasks."""
        infos = {node_id: self._infos[node_id] for node_id in home.node_ids if node_id in self._infos}
        for node_id, info in infos.items():
            node = info.node
            is_closed = node.spec.availability != Availability.ACTIVE
            if is_closed and (task.replaces or leaves_by_move(self._view, service, task.slot, node)):
                infos[node_id] = copy(info)
                infos[node_id].node = with_availability(node, Availability.ACTIVE)
        return infos

    def _go_home(
        self, task: Task, service: Service, sources: tuple[DataSource, ...], home: Home, is_moving: bool = False
    ) -> None:
        """Place a task at its home. If that can't take it now, the task waits, or leaves unless it is bound there."""
        infos = self._home_infos(task, service, home)
        request = request_for(task, self._view.revision_of(task), service)
        is_resuming = bool(task.replaces) and STATEFUL.of(service.spec.labels) is not False
        is_bound = is_moving or is_resuming or self._homes.waits(service, task.slot, sources)
        if not STATEFUL.is_set(service.spec.labels) and all(source.name != home.source for source in sources):
            # a task that only reads there waits if the writer does
            is_bound |= any(map(self._homes.waits, self._homes.writers_of(home.source)))
        usable = {node_id: info for node_id, info in infos.items() if first_failure(request, info) is None}
        if not infos and is_bound and HOME.is_set(service.spec.labels):
            # its folders would be created anew, and those of its other services on yet other nodes
            self._hold(task, wait_for_home(service, home, home.node_ids[0], "is not in the swarm"))
        elif not infos or (not is_bound and self._homes.has_lost_directory(task, home)):
            self._place_with_stack(task, service, self._infos, home)
        elif (stopping := self._writer_stopping(task, service, infos)) is not None:
            self._hold(task, new_wait(WaitKind.STOPPING_WRITER, home.source, task=stopping.id))
        elif usable:
            self._place(task, service, usable, HOME_MESSAGE, home.left)
        elif any(self._will_have_capacity(task, service, info.node) for info in infos.values()):
            self._hold(task, explain(request, infos))
            self.crowded.append(task)
        else:
            # of several nodes, one that may be usable soon decides
            info = min(infos.values(), key=lambda info: (takes_tasks(info.node), is_down(info.node)))
            self._wait_or_leave(
                task, service, home, info.node, reasons_against(request, {info.node.id: info}), is_bound
            )

    def _wait_or_leave(self, task: Task, service: Service, home: Home, node: Node, lack: str, is_bound: bool) -> None:
        """Decide for a task whose home can't run it. `lack`: the scheduler's explanation."""
        name = node_name(node, node.id)
        if node.status.state not in (NodeState.READY, NodeState.DOWN):
            # every node is in this state for a moment after a change of the leader
            self._hold(task, new_wait(WaitKind.DATA_NODE_CONNECTING, home.source, node=name), node.id)
        elif is_bound and (home.is_own or self._companions.group_of(service) or not takes_tasks(node)):
            self._hold(task, wait_for_home(service, home, name, obstacle_of(node, lack)), node.id)
        elif not self._waits_for_return(task, node, has_data=True):
            self._place_with_stack(task, service, self._infos, home)

    def _place(
        self,
        task: Task,
        service: Service,
        infos: dict[str, NodeInfo],
        message: str,
        left: Home | None = None,
        avoided_ids: Collection[str] = (),
    ) -> str:
        """Give a task the best of these nodes and return it, or say why there is none. `left`: where its data is."""
        if has_members(service) and message != HOME_MESSAGE:
            taken = nodes_of_other_members(self._view, service, task.slot)
            infos = {
                id_: info
                for id_, info in infos.items()
                if id_ not in taken and (service.id, id_) not in self._placed_members
            }
            if not any(takes_tasks(info.node) for info in infos.values()):
                self._hold(task, new_wait(WaitKind.FREE_NODE, service.spec.name))
                return ""
        spec = self._view.revision_of(task).spec
        for name, driver in drivers_of_shared(self._view, spec).items():
            infos = {id_: info for id_, info in infos.items() if reaches(info.node, name, driver)}
            if not any(takes_tasks(info.node) and may_run_on(spec, info.node) for info in infos.values()):
                self._hold(task, new_wait(WaitKind.UNDEFINED_VOLUME, name))
                return ""
        request = request_for(task, self._view.revision_of(task), service)
        avoidance = avoiding_broken_links(self._failing_nodes.avoidance_of(task), self._view, self._cut_offs(), task)
        avoidance = replace(avoidance, blamed_ids=avoidance.blamed_ids.union(avoided_ids))
        cut_off_ids = nodes_out_of_reach(self._view, self._cut_offs(), task) if message == ASSIGNED_MESSAGE else set()
        found = place_on_connected_nodes(request, 1, infos, avoidance, cut_off_ids)
        if not found.node_ids:
            self._hold(task, found.explanation)
            self.crowded.append(task)
            return ""
        patch = placement_patch(task, found, message, self._now_ns)
        if patch is None or (patch := self._assigned(task, patch, message == REBUILD_MESSAGE)) is None:
            return ""
        node_id = patch.node_id or ""
        if left is not None and node_id not in left.node_ids:
            notice = data_texts.data_notice(left.source, self._view.node(left.node_ids[0]), left.node_ids[0])
            patch = replace(patch, data_notice=notice, starts_empty=True)
        self.patches.append(patch)
        self._placed_members.add((task.service_id, node_id))
        self._companions.note_placed(service, node_id)
        self._placed_disks |= dict.fromkeys(disks_of(self._view, spec), node_id)
        return node_id

    def _hold(self, task: Task, reason: Wait | str, awaited_node_id: str = "") -> None:
        patch = keep_pending(task, reason, self._now_ns, awaited_node_id)
        if patch is not None:
            self.patches.append(patch)

    def _waits_for_stranded(self, task: Task, service: Service) -> bool:
        """Hold a task while the node of the one before it may still return; return whether it is held."""
        if self._waits_for_lost_writer(task, service, self._slot_of(task)):
            return True
        if FAILOVER.of(service.spec.labels):
            return False
        if not task.stands_in_for and not failover_delay_ns(self._view.cluster(), has_data=False):
            return False
        nodes = (self._view.node(other.node_id) for other in self._slot_of(task) if other.is_wanted)
        return any(node is not None and self._waits_for_return(task, node, has_data=False) for node in nodes)

    def _earlier_on_shared_volumes(self, task: Task) -> list[Task]:
        """Return the tasks that may have a task's volumes on shared storage, whatever data it has on a node."""
        spec = self._view.revision_of(task).spec
        if not all_mounts(spec):
            return []
        on_disks = tasks_on_same_disks(self._view, task)
        if not on_disks and not shared_volumes(mounted_spec(self._view, spec), task.slot):
            return []
        guarded = [other for other in on_disks if is_guarded(self._view, other)]
        return [*self._slot_of(task), *self._writers.former_on_shared_storage(task), *guarded]

    def _waits_for_lost_writer(self, task: Task, service: Service, others: Iterable[Task]) -> bool:
        """Hold a task while one of the others may write on a node that is down; return whether it is held."""
        for other in others:
            if wait := wait_for_lost_writer(self._view, task, service, other, self._now_ns):
                self._hold(task, wait.reason, wait.node_id)
                self._wake(wait.until_ns)
                return True
        return False

    def _waits_for_return(self, task: Task, node: Node, *, has_data: bool) -> bool:
        """Hold a task for the swarm's failover delay if a node is down; return whether it is held."""
        if not is_down(node) or node.spec.availability == Availability.DRAIN:
            return False
        can_wait = not has_said_goodbye(node) and (self._can_wait(task) or has_returned_recently(self._view, node.id))
        delay_ns = failover_delay_ns(
            self._view.cluster(), has_data=has_data, can_wait=can_wait, is_silent=is_silent(node)
        )
        peer = stranded_peer(self._view, self._homes, task, node)
        if peer:
            delay_ns = max(delay_ns, STRANDED_PEER_DELAY_NS)
        # the delay counts from the first stand-in, so that a further one doesn't begin it again
        stranded = {other.id for other in self._slot_of(task) if other.is_wanted and other.node_id == node.id}
        earlier = [other.meta.created_at_ns for other in self._slot_of(task) if other.stands_in_for in stranded]
        due_at_ns = min([task.trying_since_ns or task.meta.created_at_ns, *earlier]) + delay_ns
        if not delay_ns or due_at_ns <= self._now_ns:
            return False
        name = node_name(node, node.id)
        why = f": until its shoald is back, a new task can't reach {peer} there" if peer else ""
        service_name = self._view.revision_of(task).spec.name
        self._hold(
            task, new_wait(WaitKind.NODE_RETURN, service_name, node=name, limit=duration_text(delay_ns) + why), node.id
        )
        self._wake(due_at_ns)
        return True

    def _can_wait(self, task: Task) -> bool:
        """Whether a task would repeat the work of a job, or its service serves without it."""
        spec = self._view.revision_of(task).spec
        if runs_once(spec) or has_scheduled_runs(spec):
            return True
        if task.service_id not in self._is_serving:
            self._is_serving[task.service_id] = probably_serves(self._view, task.service_id)
        return self._is_serving[task.service_id]

    def _slot_of(self, task: Task) -> list[Task]:
        return self._homes.slots_of(task.service_id)[task.slot]

    def _writer_stopping(self, task: Task, service: Service, infos: dict[str, NodeInfo]) -> Task | None:
        """Return a task of the slot that is stopping at home, unless the orchestrator waits for it anyway."""
        if any(other.is_wanted and other.status.state == TaskState.RUNNING for other in self._slot_of(task)):
            return None  # an update decides whether the two may overlap
        if task.replaces:
            return None  # its node holds it back, and can then start it without a leader
        for node_id, info in infos.items():
            if is_down(info.node):
                continue
            for other in filter(_is_stopping, self._view.tasks_of_node(node_id)):
                if task.desired_state == TaskState.READY and other.desired_state != TaskState.REMOVE:
                    continue
                if (self._view.revision_of(other).spec.name, other.slot) == (service.spec.name, task.slot):
                    return other
        return None

    def _will_have_capacity(self, task: Task, service: Service, node: Node) -> bool:
        """Whether a node can run a task once the others of its slot, and all that are stopping there, are gone."""
        leaving = {other.id for other in self._slot_of(task)}
        request = request_for(task, self._view.revision_of(task), service)
        return fits_beside(
            request, node, self._view, self._now_ns, lambda other: other.id not in leaving and other.is_wanted
        )


def _attracts_others(service: Service, sources: tuple[DataSource, ...]) -> bool:
    """Whether the node that a service gets is one that the rest of its stack will prefer."""
    return has_one_slot(service.spec) and (bool(sources) or is_label_proxy(service.spec))


def _is_stopping(task: Task) -> bool:
    return (
        not task.is_wanted and task.container is None and TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
    )
