"""Plans the writes that give the services of a stack their earlier specs."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from shoal.core.data.volumes.returning_home import with_present_home
from shoal.core.data.volumes.reused_data import returning_data
from shoal.core.data.volumes.writers import as_deployed
from shoal.core.deployments import history
from shoal.core.deployments.deployed_services import with_kept_guard
from shoal.core.deployments.release_steps import has_yet_to_begin, running_steps
from shoal.core.deployments.safe_updates import safe_defaults
from shoal.core.deployments.undoing import CANCELLED, would_run_again
from shoal.core.images.pins import pins_of
from shoal.core.networks.aliases import plan_late_aliases
from shoal.core.orchestrate.phase import is_rollback, stored_rollout, storing
from shoal.core.routes.admission import without_withdrawn_routes
from shoal.core.routes.guards_by_hand import with_present_maintenance
from shoal.core.scaling.specs import first_scaling
from shoal.core.services.defaults import is_job
from shoal.core.services.scheduled_runs import has_scheduled_runs, leaves_run_alone, without_run
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import DEPENDS_ON
from shoal.errors import Forbidden, InvalidArgument
from shoal.language.file_archive import PROJECT_FILE_LABEL
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.control.dry_run.stage import Stage
from shoal.manager.control.renewals import withdrawal, withdrawn_pull
from shoal.manager.control.service_payloads import versions_of
from shoal.manager.control.service_plans import (
    check_restorable,
    mode_word,
    start_rollback,
    with_spec,
    without_released_ports,
)
from shoal.manager.deployments.rotated_secrets import with_rotated_secrets
from shoal.model.actions import Action, Create, PatchTask, Remove, Replace
from shoal.model.base import Spec, replace
from shoal.model.deployments import DeploymentFailure, ServiceChange
from shoal.model.objects import JobStatus, Revision, Secret, Service
from shoal.model.stacks.deployed_services import Withdrawn
from shoal.model.states import TaskState
from shoal.model.tokens import token_name_of
from shoal.store.view import View


class RollbackStep(Spec):
    """What happens to a service: it is `restored`, `created`, `removed`, `already gone` or `kept`."""

    name: str
    outcome: str
    id: str = ""
    starts_tasks: bool = False
    warnings: tuple[str, ...] = ()
    # its release has never passed, so it gets an update with a trial
    is_trial: bool = False
    # if it is a server or a scheduled job that keeps a later release: the command that returns it
    remedy: str = ""
    # it keeps their present data, which a person has set since
    rotated_secrets: tuple[str, ...] = ()

    @property
    def is_refused(self) -> bool:
        return self.outcome == "kept" and bool(self.warnings)


class Restoring:
    """Collects the actions of one log entry, and tries each on a copy of the store.

    `actor`: whose rights limit them, if the leader writes that entry in its own name. `kept_secrets`: they keep their
    present data.
    """

    def __init__(
        self, view: View, new_id: Callable[[], str], now_ns: int, actor: str = "", kept_secrets: Collection[str] = ()
    ) -> None:
        self._kept_secrets = kept_secrets
        self._stored, self._new_id, self._now_ns, self._actor = view, new_id, now_ns, actor
        self._left_at_ns = 0
        self._stage: Stage | None = None
        self.actions: list[Action] = []
        self.steps: list[RollbackStep] = []
        self.refusals: list[str] = []

    @property
    def view(self) -> View:
        return self._stored if self._stage is None else self._stage.view

    def restore(self, changes: Mapping[str, ServiceChange], left_at_ns: int, unproven: Collection[str] = ()) -> None:
        """`left_at_ns`: when the stack left the release to which it returns."""
        deployment_id, self._left_at_ns = self._new_id(), left_at_ns
        # removals first; a service that needs the port or route of another is tried again after that one
        left = sorted(changes, key=lambda name: changes[name].before is not None)
        while left:
            refusals = {}
            for name in left:
                try:
                    self.steps.append(self._restore(name, changes[name], deployment_id, is_trial=name in unproven))
                except (InvalidArgument, Forbidden) as error:
                    if isinstance(error, Forbidden) and not self._actor:
                        raise
                    refusals[name] = f"{name}: {error.message}"
            if len(refusals) == len(left):
                self.refusals += refusals.values()
                return
            left = list(refusals)

    def _restore(self, name: str, change: ServiceChange, deployment_id: str, *, is_trial: bool) -> RollbackStep:
        view, now_ns = self.view, self._now_ns
        present = view.service_named(name)
        is_step = present is not None and change.before is not None and would_run_again(view, present, change, now_ns)
        if present is not None and is_step and has_yet_to_begin(view, present):
            self.cancel([name])
            return RollbackStep(name=name, outcome="kept", warnings=(f"it {CANCELLED}",))
        change, rotated = with_rotated_secrets(self._stored, name, change, self._kept_secrets)
        step, service = _undo(view, name, change, self._new_id, now_ns)
        if is_trial and service is not None and present is not None:
            service = replace(with_spec(view, present, service.spec, now_ns), endpoint=service.endpoint)
        planned = _actions(view, step, service and self._with_partners(as_deployed(view, service, deployment_id)))
        if planned and (token_name := token_name_of(self._actor)):
            from shoal.core.tokens.admission import check_write

            check_write(view, token_name, planned, now_ns)
        self._add(planned)
        warnings = [*step.warnings, *(returning_data(self._stored, service, now_ns) if service else ())]
        starts_tasks = service is not None and not is_job(service.spec) and not has_scheduled_runs(service.spec)
        step = replace(step, rotated_secrets=rotated)
        return replace(step, warnings=tuple(warnings), starts_tasks=starts_tasks, is_trial=is_trial and starts_tasks)

    def _with_partners(self, service: Service) -> Service:
        """A pruned service that returns shares its data again with the services that ran beside it."""
        if self.view.service(service.id) is not None:
            return service
        others = filter(None, map(self._stored.service, service.predecessor_ids))
        of_stack = [other for other in others if stack_label(other.spec) == stack_label(service.spec)]
        partner_ids = {other.id for other in of_stack if other.meta.created_at_ns < self._left_at_ns}
        return replace(service, partner_ids=tuple(sorted(partner_ids.union(service.partner_ids))))

    def cancel(self, names: Iterable[str]) -> None:
        """Keep these services, which run once, from beginning. Each keeps its spec, but has no replica and no run."""
        for service in filter(None, map(self.view.service_named, names)):
            if is_job(service.spec):
                waiting = [task for task in self.view.tasks_of_service(service.id) if task.is_wanted]
                self._add([PatchTask(id=task.id, desired_state=TaskState.REMOVE) for task in waiting])
                self._write(without_run(service))
            else:
                self._write(with_spec(self.view, service, without_run(service).spec, self._now_ns))

    def withdraw(self, stack: str, unreturned: Collection[str], single_runs: Collection[str]) -> None:
        """Store what a stack's services must not take up again by a restart or a run.

        `unreturned`: the services that have the later release. `single_runs`: those of them that run once, if the
        earlier release has passed without this run.
        """
        for service in list(history.services_of(self.view, stack)):
            spec = service.spec
            if spec.name in unreturned and spec.name not in single_runs:
                continue
            withdrawn = replace(withdrawal(self.view, spec), is_own_release=spec.name in single_runs)
            withdrawn = replace(withdrawn, pulled_image=withdrawn_pull(service, self._stored.get(Service, service.id)))
            matters = withdrawn != Withdrawn() or bool(pins_of(spec)) or DEPENDS_ON.is_set(spec.labels)
            if withdrawn != service.withdrawn and (matters or service.withdrawn is not None):
                self._write(replace(service, withdrawn=withdrawn))

    def blame(self, failure: DeploymentFailure, returned: Iterable[str], number: int) -> None:
        """Give the culprit, or else the first service that is rolled back, a cause. That makes it a finding."""
        for service in filter(None, map(self.view.service_named, [failure.service, *returned])):
            if is_rollback(service) and (rollout := stored_rollout(service)):
                reason = failure.reason if service.spec.name == failure.service else failure.text
                cause = f"with deployment {number}: {reason}"
                if not rollout.cause:
                    self._add([storing(service, replace(rollout, cause=cause))])
                return

    def accept(self, names: Iterable[str]) -> None:
        """End the findings about releases that were rolled back."""
        for service in filter(None, map(self.view.service_named, dict.fromkeys(names))):
            if (rollout := stored_rollout(service)) and rollout.cause:
                self._add([storing(service, replace(rollout, cause=""))])

    def _write(self, service: Service) -> None:
        """An entry writes each service once, since a second write couldn't know the version that the first gives it."""
        for index, action in enumerate(self.actions):
            if isinstance(action, Create | Replace) and action.object.id == service.id and self._stage is not None:
                self._stage.apply([Replace(object=service)])
                self.actions[index] = replace(action, object=replace(service, meta=action.object.meta))
                return
        self._add([Replace(object=service, expected_version=service.meta.version)])

    def _add(self, actions: list[Action]) -> None:
        if actions:
            self._stage = self._stage or Stage(self._stored, self._now_ns)
            self._stage.apply(actions)
            self.actions += actions


def _actions(view: View, step: RollbackStep, service: Service | None) -> list[Action]:
    if service is None:
        return [Remove(kind="service", id=step.id)] if step.outcome == "removed" else []
    if view.service(service.id) is None:
        return [Create(object=service)]
    return [Replace(object=service, expected_version=service.meta.version), *plan_late_aliases(view, service)]


def _undo(
    view: View, name: str, change: ServiceChange, new_id: Callable[[], str], now_ns: int
) -> tuple[RollbackStep, Service | None]:
    """Return what happens to a service on the way back, and the service to be written, if any."""
    service, spec = view.service_named(name), change.before
    kept = RollbackStep(name=name, outcome="kept")
    if spec is None:
        if service is None:
            return replace(kept, outcome="already gone"), None
        if service.spec.name in running_steps(view, stack_label(service.spec), now_ns):
            return replace(kept, warnings=(f"it is left to finish; then `shoal service rm {name}` removes it",)), None
        if any(task.anonymous_volumes for task in view.tasks_of_service(service.id)):
            warning = f"removing it would delete its unnamed volumes; `shoal service rm {name}` does that"
            return replace(kept, warnings=(warning,)), None
        return RollbackStep(name=name, outcome="removed", id=service.id), None
    if service is not None and history.is_same(service.spec, spec):
        return kept, None
    is_created_without_run = service is None and is_job(spec)
    waits_for_schedule = service is not None and leaves_run_alone(service, spec)
    if would_run_again(view, service, change, now_ns) and not is_created_without_run and not waits_for_schedule:
        if service is None:
            return replace(kept, outcome="already gone", warnings=("creating it would run it again",)), None
        return replace(kept, warnings=("it runs to completion, and restoring it would run it again",)), None
    if service is None:
        spec = without_withdrawn_routes(with_present_home(view, spec), None, view.cluster())
        service = Service(id=new_id(), spec=spec, spec_version=1, scaling=first_scaling(spec))
        if change.deployed is not None:
            service = replace(service, deployed=change.deployed)
            service = replace(service, update_defaults=safe_defaults(view, service, spec))
        if is_job(spec):
            service = replace(service, job_status=JobStatus(last_execution_ns=now_ns, ran_elsewhere=True))
        if has_scheduled_runs(spec):
            service = without_run(service)
        check_restorable(view, service, spec)
        return RollbackStep(name=name, outcome="created", id=service.id), service
    if mode_word(spec.mode) != mode_word(service.spec.mode):
        raise InvalidArgument("it was created again in another mode: remove it first")
    deployed = service.deployed if change.deployed is None else with_kept_guard(change.deployed, service.deployed)
    declared_as_before = replace(service, deployed=deployed)
    spec = with_present_maintenance(service.spec, spec)
    changed = replace(
        start_rollback(view, declared_as_before, spec, "rollback of its stack", now_ns),
        endpoint=without_released_ports(service, spec),
        payloads_due_ns=0,
        manual_change=None,
    )
    return RollbackStep(name=name, outcome="restored", id=service.id), changed


def unused_project_files(view: View, stack: str) -> list[Action]:
    """Return the removals of a stack's project files that no revision and no recorded deployment has."""
    sent = [secret for secret in view.find(Secret) if PROJECT_FILE_LABEL in secret.spec.labels]
    unused = {secret.id for secret in sent if secret.spec.labels.get(NAMESPACE_LABEL) == stack}
    if unused:
        previous = (service.previous_spec for service in view.services())
        of_revisions = (revision.spec for revision in view.find(Revision))
        for spec in (*of_revisions, *previous, *history.recorded_specs(view)):
            unused -= versions_of(view, spec).keys()
    return [Remove(kind="secret", id=secret_id) for secret_id in sorted(unused)]
