"""The input of one step of an update."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from shoal.core.orchestrate.phase import ROLLBACK, is_unfinished, with_rollout
from shoal.core.orchestrate.slots import RevisionOf, Slot, is_dirty
from shoal.core.orchestrate.trial import judge
from shoal.core.services.defaults import update_config
from shoal.core.services.update_order import updates_start_first
from shoal.core.settings.service import PROGRESS_DEADLINE
from shoal.core.tasks.reachability import is_down
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Revision, Service, Task
from shoal.model.rollouts import Rollout, SlotKey
from shoal.model.specs import ServiceSpec, UpdateConfig
from shoal.model.states import Phase, TaskState, Verdict


class RollbackTarget(Struct):
    """The spec that last ran, the number that its new revision would get, and what prevents the return, if anything."""

    spec: ServiceSpec
    spec_version: int
    obstacle: str = ""
    # about the backups, logins and allow lists that the return removes
    warnings: tuple[str, ...] = ()


class Lookups(Struct):
    """What an update may have to ask about the rest of the swarm."""

    # what a failed update returns to, if anything
    rollback_target: Callable[[], RollbackTarget | None] = lambda: None
    # a revision of the service by its version, if it is still stored
    revision: Callable[[int], Revision | None] = lambda _version: None
    # whether the first task could use the node or address of the second if that were gone
    fits_instead: Callable[[Task, Task], bool] = lambda _task, _leaving: False
    # whether a node may still send traffic to the stopping task with this id
    gets_traffic: Callable[[str], bool] = lambda _task_id: False
    # whether a task can only start on a node that is down or drained
    waits_for_lost_node: Callable[[Task], bool] = lambda _task: False
    # how badly broken paths cut tasks off from other services, by their ids
    cut_off_tasks: Callable[[], Mapping[str, int]] = dict
    # whether a service that this one depends on has an old task that is finishing its job
    awaits_finishing_job: Callable[[], bool] = lambda: False
    # whether other services of the same deployment are still on their way
    awaits_other_services: Callable[[], bool] = lambda: False


NO_LOOKUPS = Lookups()


class UpdateContext(Struct):
    """A service with its rollout and its slots.

    `unavailable` slots are on paused or unreachable nodes and get no new tasks, but a replacement in progress there is
    finished, so that one task remains. `in_order`: the slots are updated one at a time, from the highest.
    `leaving`: the tasks of such slots that were scaled away, and run until it is their turn to stop.
    """

    service: Service
    rollout: Rollout
    slots: Mapping[SlotKey, Slot]
    nodes: Mapping[str, Node]
    revision_of: RevisionOf
    now_ns: int
    lookups: Lookups
    config: UpdateConfig
    unavailable: Mapping[SlotKey, Slot] = {}
    in_order: bool = False
    leaving: tuple[Task, ...] = ()
    spares: tuple[Task, ...] = ()

    def is_dirty(self, task: Task) -> bool:
        """Whether a task is outdated."""
        return is_dirty(task, self.service, self.revision_of, self.nodes.get(task.node_id))

    def has_outdated(self, slot: Slot) -> bool:
        return any(map(self.is_dirty, slot.present))

    def stopping(self, slot: Slot) -> list[Task]:
        """Return the tasks that were told to stop and still run, except those whose end no node can report."""
        tasks = (task for task in slot.tasks if task.status.state == TaskState.RUNNING and not task.is_wanted)
        return [task for task in tasks if not is_down(self.nodes.get(task.node_id))]

    def judge(self, task: Task) -> Verdict:
        return judge(task, self.service, self.nodes.get(task.node_id), self.config.monitor, self.now_ns)

    def having(self, rollout: Rollout) -> UpdateContext:
        """Return the context as it will be once `rollout` is stored."""
        if rollout == self.rollout:
            return self
        return replace(self, service=with_rollout(self.service, rollout), rollout=rollout)

    @property
    def all_slots(self) -> tuple[Slot, ...]:
        return (*self.slots.values(), *self.unavailable.values())

    @property
    def progress_deadline_ns(self) -> int:
        return PROGRESS_DEADLINE.of(self.service.spec.labels)

    @property
    def is_rollback(self) -> bool:
        return self.rollout.phase in ROLLBACK

    @property
    def starts_first(self) -> bool:
        return updates_start_first(self.service.spec, self.service.update_defaults)

    @property
    def is_trial(self) -> bool:
        """Whether the first batch must pass before the next begins, as in a return to a release that never worked."""
        phase = self.rollout.phase
        return phase == Phase.TRIAL or (phase == Phase.ROLLING_BACK and not self.rollout.is_trusted)

    @property
    def word(self) -> str:
        """The word used in messages."""
        return "rollback" if self.is_rollback else "update"


def make_update_context(
    service: Service,
    rollout: Rollout,
    slots: Mapping[SlotKey, Slot],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
    lookups: Lookups,
    in_order: bool = False,
) -> UpdateContext:
    """Return the context for a step, with the update's settings or, for a rollback, the rollback's."""
    config = update_config(service.spec, rollout.phase in ROLLBACK, service.update_defaults)
    return UpdateContext(
        service=service,
        rollout=rollout,
        slots=slots,
        nodes=nodes,
        revision_of=revision_of,
        now_ns=now_ns,
        lookups=lookups,
        config=replace(config, parallelism=1) if in_order else config,
        in_order=in_order,
    )


def depends_on_progress(context: UpdateContext) -> bool:
    """Whether the next plan may depend on a task being prepared or starting.

    It doesn't if no update is in progress and each slot has at most one active task, which is up to date and has been
    told to run. Anything that changes this situation triggers a new plan itself.
    """
    return is_unfinished(context.service) or any(
        len(slot.active) > 1 or task.withheld or task.desired_state < TaskState.RUNNING or context.is_dirty(task)
        for slot in context.all_slots
        for task in slot.active
    )
