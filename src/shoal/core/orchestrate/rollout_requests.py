"""What a new spec means for a service's rollout, and whether the release that it replaces had become stable."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from shoal.core.orchestrate.comparison import is_same_release, is_same_spec, replaces_all_tasks
from shoal.core.orchestrate.phase import (
    FINISHED,
    PROMOTED_MESSAGE,
    UNPROMOTED,
    Event,
    advance,
    rollout_of,
    storing,
)
from shoal.core.orchestrate.slots import RevisionOf, group, is_dirty
from shoal.core.orchestrate.trial import has_succeeded, judge
from shoal.core.services.data_sources import has_slots, writes_data
from shoal.core.services.defaults import is_asleep, is_job, update_config
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.settings.service import CANARY, PROGRESS_DEADLINE, STRATEGY
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.regular_exits import observe_runs
from shoal.model.actions import PatchService
from shoal.model.base import replace
from shoal.model.objects import Node, Revision, Service, Task
from shoal.model.rollouts import EarlierRuns, Rollout
from shoal.model.specs import ServiceSpec
from shoal.model.states import Availability, Phase, Verdict

# more than the revisions that a rollback can still name
MAX_UNPROVEN_VERSIONS = 30


class CurrentRelease:
    """The release of a service at the moment when somebody sends a spec.

    Attributes:
        is_stable: it has worked, so that a rollback of the next release may return to it.
    """

    def __init__(
        self, service: Service, tasks: Collection[Task], nodes: Mapping[str, Node], revision_of: RevisionOf, now_ns: int
    ) -> None:
        self._service = service
        self._tasks = tasks
        self._nodes = nodes
        self._revision_of = revision_of
        self._now_ns = now_ns
        self._rollout = rollout_of(service)
        self.is_stable = self._is_stable()

    def _is_stable(self) -> bool:
        rollout = self._rollout
        if rollout.phase in FINISHED or rollout.is_trusted:
            return True
        return rollout.phase not in (Phase.UNTRIED, *UNPROMOTED) and self._works_everywhere()

    def _works_everywhere(self) -> bool:
        """Judge a release that no update has completed: it replaced no task, or may have recovered after a pause."""
        spec, has_begun = self._service.spec, self._rollout.phase != Phase.ACCEPTED
        present = list(present_tasks(self._service, self._tasks, self._nodes))
        if not present:
            # nothing speaks against a release that was never meant to have a task
            return not has_begun and not any(task.is_wanted for task in self._tasks)
        if not all(map(self._is_current, present)):
            return False
        if is_job(spec):
            return any(has_succeeded(task, self._service) for task in present)
        monitor_ns = update_config(spec, rollback=False).monitor
        verdicts = {
            judge(task, self._service, self._nodes.get(task.node_id), monitor_ns, self._now_ns) for task in present
        }
        return verdicts == {Verdict.PASSED} if has_begun else Verdict.PASSED in verdicts

    def _is_current(self, task: Task) -> bool:
        return not task.withheld and not is_dirty(task, self._service, self._revision_of, self._nodes.get(task.node_id))

    def rollout_after(self, changed: Service, is_target: bool) -> Rollout:
        """Return the rollout for a spec that was sent. `is_target`: a rollback would return to this release."""
        rollout = self._next_rollout(changed, is_target)
        if rollout.phase in FINISHED:
            # after an edit, a rollback still needs to know how the release before this one ended
            return rollout
        return replace(rollout, earlier_runs=self._observe_runs())

    def _observe_runs(self) -> EarlierRuns:
        """Until an update has finished, its own tasks may push those of a server out of the history."""
        if self._rollout.phase in FINISHED:
            return observe_runs(self._service, list(filter(self._is_current, self._tasks)), 0, self._now_ns)
        return observe_runs(self._service, self._tasks, self._rollout.earlier_runs.longest_ns, self._now_ns)

    def _next_rollout(self, changed: Service, is_target: bool) -> Rollout:
        before, after = self._service.spec, changed.spec
        if not is_same_release(before, after):
            return self._rollout_of_release(changed, is_target)
        rollout = replace(self._rollout, unproven_versions=self._unproven_versions())
        if rollout.phase == Phase.ACCEPTED and self.is_stable:
            return replace(rollout, phase=Phase.STABLE)
        event = _event_of(before, after)
        if event == Event.RESTAGE:
            rollout = replace(rollout, spares_a_slot=False)
        return advance(rollout, event, self._now_ns)

    def _rollout_of_release(self, changed: Service, is_target: bool) -> Rollout:
        before, after = self._service.spec, changed.spec
        rollout = Rollout(first_version=changed.spec_version, unproven_versions=self._unproven_versions())
        if is_asleep(self._service) and replaces_all_tasks(before, after):
            # it is woken to try its release
            return advance(rollout, Event.BEGIN, self._now_ns)
        wanted = {task.spec_version: task for task in self._tasks if task.is_wanted}.values()
        if not wanted:
            return rollout if is_target else replace(rollout, phase=Phase.UNTRIED)
        if is_target:
            rollout = replace(rollout, stable_version=self._working_version())
        else:
            committed = self._rollout.committed if writes_data(after) else ()
            rollout = replace(rollout, stable_version=self._rollout.stable_version, committed=committed)
        # tasks of an earlier attempt aren't outdated, but have yet to pass
        is_back = any(not replaces_all_tasks(self._revision_of(task).spec, after) for task in wanted)
        is_in_doubt = replaces_all_tasks(before, after) or not is_target
        return advance(rollout, Event.BEGIN, self._now_ns) if is_back and is_in_doubt else rollout

    def _working_version(self) -> int:
        """Return the revision that further slots can get; if possible one of a task, which keeps it in the store."""
        if is_meant_to_end(self._service):
            return 0
        tasks = [task for task in self._tasks if task.is_wanted and self._is_current(task)]
        if not self.is_stable and not any(task.running_since_ns or _follows_a_run(task) for task in tasks):
            return 0
        return max((task.spec_version for task in tasks), default=self._service.spec_version)

    def _unproven_versions(self) -> tuple[int, ...]:
        version = self._service.spec_version
        others = set(self._rollout.unproven_versions) - {version}
        return tuple(sorted(others if self.is_stable else others | {version})[-MAX_UNPROVEN_VERSIONS:])


def _follows_a_run(task: Task) -> bool:
    return task.is_restart and not task.trying_since_ns


def _event_of(before: ServiceSpec, after: ServiceSpec) -> Event:
    """Return what somebody asks for who sends the same release again."""
    if any(setting.of(before.labels) != setting.of(after.labels) for setting in (CANARY, STRATEGY)):
        return Event.RESTAGE
    return Event.RESEND if is_same_spec(before, after) or _limits(before) != _limits(after) else Event.EDIT


def _limits(spec: ServiceSpec) -> tuple[object, ...]:
    """Return the settings that somebody changes to get a paused update through."""
    return update_config(spec, rollback=False), PROGRESS_DEADLINE.of(spec.labels)


def as_rollback(
    rollout: Rollout, left: Service, restored: Service, revisions: Iterable[Revision], message: str, now_ns: int
) -> Rollout:
    """Return the rollout of a requested rollback, given the one that an update from `left` would have."""
    versions = {each.spec_version for each in revisions if is_same_release(each.spec, restored.spec)}
    before_left = left.rollout.earlier_runs if left.rollout is not None else EarlierRuns()
    return Rollout(
        phase=Phase.ROLLING_BACK,
        first_version=restored.spec_version,
        stable_version=rollout.stable_version,
        unproven_versions=rollout.unproven_versions,
        earlier_runs=before_left if before_left.end_regularly else rollout.earlier_runs,
        # only the release that last ran is kept longer than its revisions
        is_trusted=not versions or not versions.issubset(rollout.unproven_versions),
        started_at_ns=now_ns,
        message=message,
    )


def promotion(service: Service, now_ns: int) -> PatchService:
    """Return the action that continues an update beyond its canaries."""
    rollout = rollout_of(service)
    return storing(service, advance(rollout, Event.PROMOTE, now_ns, PROMOTED_MESSAGE))


def present_tasks(service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node]) -> Iterator[Task]:
    """Yield the tasks that fill a service's slots, except where an update can't reach them."""
    by_node = not has_slots(service.spec)
    for slot in group(tasks, by_node).values():
        for task in slot.present:
            node = nodes.get(task.node_id)
            is_left_alone = by_node and (node is None or node.spec.availability != Availability.ACTIVE)
            # a migration stays done if its node fails afterwards
            is_done = not by_node and has_succeeded(task, service)
            if is_done or (not is_down(node) and not is_left_alone):
                yield task
