"""Only its schedule, or a person who asks, starts or ends a scheduled run. Pure.

Any other change is stored as the service's spec, while the present run keeps the revision that it began with
(`Service.kept_run`). This holds for services whose tasks end. One that a schedule only restarts is updated as usual.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.services import constraint
from shoal.core.services.defaults import is_job, is_replicated, replicas_of, restart_policy
from shoal.core.settings.service import CRON_ENABLE, CRON_REPLICAS, CRON_SCHEDULE, SCHEDULE, TIME_ZONE, has_schedule
from shoal.language.stack_labels import CHECKED_DEPLOYMENT
from shoal.model.base import replace
from shoal.model.objects import KeptRun, Node, Service
from shoal.model.specs import ReplicatedService, RestartPolicy, ServiceMode, ServiceSpec
from shoal.model.states import Availability


def has_scheduled_runs(spec: ServiceSpec) -> bool:
    """Whether a service's tasks end, and it has a schedule. One that is switched off means that nothing should run."""
    if not has_schedule(spec.labels):
        return False
    return is_job(spec) or restart_policy(spec.task_template).condition != "any"


def with_ending_tasks(spec: ServiceSpec) -> ServiceSpec:
    """With `shoal.schedule`, a run is only repeated if it has failed, and the user has given a restart policy."""
    if not SCHEDULE.is_set(spec.labels):
        return spec
    policy = spec.task_template.restart_policy or RestartPolicy(condition="none")
    if policy.condition in ("", "any"):
        policy = replace(policy, condition="on-failure")
    return replace(spec, task_template=replace(spec.task_template, restart_policy=policy))


def is_asked_for(stored: ServiceSpec, submitted: ServiceSpec, deployment_id: str) -> bool:
    """Whether an update is a person's request to start or end a run: `--force` or `service scale`.

    Docker's API has one request for `service scale NAME=0` and for deploying a file with `replicas: 0`. But only a
    spec that was read from the API and edited has a runtime.
    """
    if submitted.task_template.force_update > stored.task_template.force_update:
        # `shoal stack deploy` forces an update to repeat a failed migration, or to bring in a new build
        return not deployment_id.startswith(CHECKED_DEPLOYMENT)
    is_edited = bool(submitted.task_template.runtime)
    return is_edited and is_replicated(submitted) and replicas_of(submitted) != replicas_of(stored)


def as_asked_for(stored: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec of a person's request. A forced run has tasks, even if the schedule has yet to give it any."""
    if has_scheduled_runs(spec) and is_replicated(spec) and not replicas_of(spec) and not replicas_of(stored):
        return _with_replicas(spec, CRON_REPLICAS.of(spec.labels))
    return spec


def leaves_run_alone(service: Service, spec: ServiceSpec) -> bool:
    """Whether a change that is no request for a run must wait for the next one."""
    before = service.spec
    if not has_scheduled_runs(before):
        would_run_now = is_job(spec) or (SCHEDULE.is_set(spec.labels) and _is_global(spec))
        return has_scheduled_runs(spec) and (would_run_now or service.kept_run is not None)
    if has_scheduled_runs(spec) or is_job(spec):
        return True
    # it loses its schedule: only a change that also turns it into something else takes effect
    is_off = is_replicated(spec) and not replicas_of(spec)
    return is_off or (spec.task_template, spec.mode) == (before.task_template, before.mode)


def for_next_run(stored: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with what runs have written. With an earlier counter, the next run could equal the present one."""
    template = replace(spec.task_template, force_update=stored.task_template.force_update)
    mode = stored.mode if is_replicated(spec) and has_scheduled_runs(spec) else spec.mode
    return replace(spec, task_template=template, mode=mode)


def with_kept_run(before: Service, changed: Service, nodes: Iterable[Node]) -> Service:
    """Return a changed service with the run that it had before, finished or not."""
    return replace(
        changed,
        kept_run=before.kept_run or KeptRun(spec_version=before.spec_version, spec=before.spec),
        run_node_ids=nodes_of_run(before.spec, nodes) if before.run_node_ids is None else before.run_node_ids,
        update_status=before.update_status,
        rollout=before.rollout,
    )


def without_run(service: Service) -> Service:
    """Return a new service that starts no task before its next scheduled time."""
    spec = _with_replicas(service.spec, 0) if is_replicated(service.spec) else service.spec
    job_status = service.job_status and replace(service.job_status, ran_elsewhere=True)
    return replace(service, spec=spec, job_status=job_status, run_node_ids=() if _is_global(spec) else None)


def nodes_of_run(spec: ServiceSpec, nodes: Iterable[Node]) -> tuple[str, ...] | None:
    """Return `Service.run_node_ids` for a run that begins now. A run that has no node at all waits for any."""
    if not has_scheduled_runs(spec) or not _is_global(spec):
        return None
    placement = spec.task_template.placement
    constraints = constraint.parse(placement.constraints) if placement else ()
    active = (node for node in nodes if node.spec.availability == Availability.ACTIVE)
    return tuple(sorted(node.id for node in active if constraint.matches_all(constraints, node))) or None


def next_last_due_ns(service: Service, spec: ServiceSpec) -> int:
    """Return `Service.last_due_ns` with a new spec. Another schedule starts afresh: its past times were never due."""
    settings = (SCHEDULE, CRON_ENABLE, CRON_SCHEDULE, TIME_ZONE)
    if service.last_due_ns and any(each.of(service.spec.labels) != each.of(spec.labels) for each in settings):
        return 0
    return service.last_due_ns


def _is_global(spec: ServiceSpec) -> bool:
    return spec.mode.global_ is not None or spec.mode.global_job is not None


def _with_replicas(spec: ServiceSpec, replicas: int) -> ServiceSpec:
    return replace(spec, mode=ServiceMode(replicated=ReplicatedService(replicas=replicas)))
