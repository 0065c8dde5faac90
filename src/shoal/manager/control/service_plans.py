"""Computes the service object to write when a service is created, updated or rolled back. Functions of a store view."""

from __future__ import annotations

from shoal.core.allocate.plan import Claims
from shoal.core.allocate.ports import complete
from shoal.core.data.backups.checks import check_service_backups
from shoal.core.data.backups.coverage import ended_backups
from shoal.core.data.backups.recipe_keys import check_recipe_key
from shoal.core.data.volumes.anonymous import with_present_volumes, with_volumes_of_stack
from shoal.core.data.volumes.changes import ignored_volume_options
from shoal.core.data.volumes.file_versions import check_file_versions
from shoal.core.data.volumes.one_copy import check_placement, shares_one_copy
from shoal.core.data.volumes.overlap import check_overlap, without_overlap
from shoal.core.data.volumes.returning_home import with_present_home
from shoal.core.data.volumes.shared.default_protection import with_kept_protection, with_present_wait
from shoal.core.data.volumes.shared.second_writer_risk import ended_lease, further_writers
from shoal.core.deployments.deployed_services import after_deployment, after_other_change, of_new_service
from shoal.core.deployments.early_removals import published_ports
from shoal.core.deployments.rollback_reach import next_passed_over_version
from shoal.core.deployments.safe_updates import is_always_guarded, safe_defaults, with_open_keys
from shoal.core.effects.wording import warning_text
from shoal.core.images.auto_update import check_following
from shoal.core.images.pins import pins_of, with_pins
from shoal.core.images.shared import file_images, is_built
from shoal.core.networks.kinds import NO_DRIVER, PREDEFINED, driver_of
from shoal.core.orchestrate.comparison import is_same_release, is_same_spec, replaces_all_tasks
from shoal.core.orchestrate.phase import (
    awaits_promotion,
    is_rollback,
    is_unfinished,
    with_rollout,
)
from shoal.core.orchestrate.ports.route_ports import with_port_on_trial
from shoal.core.orchestrate.rollout_requests import CurrentRelease, as_rollback, promotion
from shoal.core.routes.admission import with_route_labels, without_withdrawn_routes
from shoal.core.routes.guards_by_hand import with_marked_guards, with_present_maintenance
from shoal.core.routes.settings import settings_of
from shoal.core.scaling.policy import check_scaling
from shoal.core.scaling.specs import as_stored, first_scaling, next_scaling
from shoal.core.services import scheduled_runs
from shoal.core.services.cron import check_missed
from shoal.core.services.defaults import is_job, is_replicated, replicas_of, update_config
from shoal.core.services.kept_mounts import as_written
from shoal.core.services.kinds import with_kind
from shoal.core.services.payload_versions import data_by_version
from shoal.core.services.privileges import check_allowed, parse_allowed, parse_privileges
from shoal.core.services.update_order import updates_start_first
from shoal.core.settings.service import AUTOSCALE, SCHEDULE, SERVICE, is_routed
from shoal.core.tasks.container_config import check_placeholders
from shoal.core.validation.service import check_replicas, prepare_service
from shoal.errors import InvalidArgument, Unimplemented
from shoal.language.stack_labels import CHECKED_DEPLOYMENT, STEP_LABEL
from shoal.manager.control.effects import losses_of_write
from shoal.manager.control.renewals import (
    is_deployment,
    is_undone_build,
    resolved,
    unreached_build,
    with_undone_build,
    withdrawal,
    without_undone_build,
)
from shoal.manager.control.runnable import check_runnable
from shoal.manager.control.service_images import (
    as_built,
    auth_to_keep,
    dropped_auth_warnings,
    remembered_images,
    with_current_images,
    with_image_of,
    with_kept_images,
    with_newest_auth,
)
from shoal.manager.control.service_payloads import (
    PayloadUse,
    check_payloads,
    check_versions,
    current_versions,
    outdated_uses,
    versions_of,
    with_versions,
)
from shoal.manager.lookup import find_network
from shoal.manager.routes.checks import check_routes
from shoal.model.actions import PatchService, Replace
from shoal.model.base import Struct, replace
from shoal.model.objects import Endpoint, JobStatus, Network, Node, Revision, Service
from shoal.model.rollouts import UpdateDefaults
from shoal.model.specs import NetworkAttachmentConfig, ServiceMode, ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence, Kind
from shoal.store.apply import KEPT_REVISIONS
from shoal.store.view import View

AUTH_FROM_SPEC = "spec"
AUTH_FROM_PREVIOUS_SPEC = "previous-spec"
ROLLBACK_PREVIOUS = "previous"
ROLLBACK_MESSAGE = "manually requested rollback"


class ServiceUpdate(Struct):
    """A request to update a service.

    `version` is the version the client has read. `rollback` is empty, `none` or `previous`, in which case `spec` is
    ignored. Without `registry_auth`, the credentials of the spec named by `registry_auth_from` are kept. `is_run`: it
    is a scheduled run. `deployment_id`: the same for all services that one command writes.
    """

    version: int
    spec: ServiceSpec
    registry_auth: str = ""
    registry_auth_from: str = ""
    rollback: str = ""
    is_run: bool = False
    deployment_id: str = ""


def new_service(
    view: View, service_id: str, spec: ServiceSpec, registry_auth: str, now_ns: int, deployment_id: str = ""
) -> Service:
    """Return a new service for `spec`. Raises InvalidArgument, NotFound (a network), Unimplemented."""
    spec = as_written(spec)
    prepared = _prepare(view, as_built(with_current_images(view, spec, registry_auth), is_its_build=is_built(spec)))
    prepared = without_undone_build(view, spec, with_versions(prepared, current_versions(view, prepared)))
    check_runnable(view, prepared)
    prepared = with_volumes_of_stack(view, prepared)
    check_overlap(view, prepared)
    check_file_versions(view, prepared)
    check_recipe_key(view, prepared)
    job_status = JobStatus(last_execution_ns=now_ns) if is_job(prepared) else None
    service = Service(
        id=service_id,
        spec=prepared,
        spec_version=1,
        job_status=job_status,
        scaling=first_scaling(prepared),
        run_node_ids=scheduled_runs.nodes_of_run(prepared, view.nodes()),
        shares_one_copy=shares_one_copy(view, None, prepared),
    )
    check_placement(view, service, None, is_deployed=deployment_id.startswith(CHECKED_DEPLOYMENT))
    if deployment_id.startswith(CHECKED_DEPLOYMENT):
        service = replace(service, deployed=of_new_service(view, prepared, now_ns))
        defaults = safe_defaults(view, service, prepared)
        service = replace(service, spec=with_open_keys(service, prepared, spec), update_defaults=defaults)
    return scheduled_runs.without_run(service) if SCHEDULE.is_set(prepared.labels) else service


def updated_service(view: View, service: Service, update: ServiceUpdate, now_ns: int) -> Service:
    """Return `service` with `update` applied.

    Raises:
        InvalidArgument: invalid spec, or there is no previous spec to roll back to.
        Unimplemented: a different name or mode, as in Docker.
        NotFound: an unknown network.
    """
    if update.rollback == ROLLBACK_PREVIOUS:
        return _rolled_back(view, service, now_ns)
    if update.rollback not in ("", "none"):
        raise InvalidArgument(f'unrecognized rollback option {update.rollback}: use "previous" or "none"')
    auth = update.registry_auth or auth_to_keep(_auth_source(view, service, update.registry_auth_from), update.spec)
    requested = with_kept_protection(view, service, as_written(update.spec))
    is_deployed = is_deployment(update.spec, update.is_run)
    if is_deployed:
        requested = with_present_maintenance(service.spec, requested)
    keeps_image = is_deployed and is_undone_build(view, service, update.spec)
    if keeps_image:
        requested = with_image_of(requested, service.spec)
    spec = _prepare(view, with_kept_images(view, requested, auth, service.spec))
    if not is_deployed:
        spec = with_marked_guards(service.spec, spec)
    if spec.name != service.spec.name:
        raise Unimplemented("renaming services is not supported")
    if mode_word(spec.mode) != mode_word(service.spec.mode):
        raise Unimplemented("service mode change is not allowed")
    spec = resolved(view, service, spec, is_run=update.is_run, is_deployed=is_deployed, builds=is_built(update.spec))
    if keeps_image:
        spec = with_image_of(spec, service.spec)
    spec = with_present_volumes(view, service, spec, update.deployment_id)
    if is_deployed:
        service = replace(service, withdrawn=with_undone_build(service) if keeps_image else None)
    if update.deployment_id.startswith(CHECKED_DEPLOYMENT):
        service = _as_of_deployment(view, service, spec, now_ns)
    else:
        service = _as_of_other_change(view, service, spec, now_ns)
    # Shoal 0.6 has stored Docker's defaults for these keys, and deploying the same file must change nothing
    if not is_same_spec(service.spec, spec):
        spec = with_open_keys(service, spec, update.spec)
    if spec.labels != service.spec.labels:
        spec = with_port_on_trial(service.spec, replace(service, spec=spec), view.tasks_of_service(service.id))
    check_runnable(view, spec, service.spec)
    check_overlap(view, spec)
    check_file_versions(view, spec)
    check_recipe_key(view, spec)
    is_asked_for = not update.is_run and scheduled_runs.is_asked_for(service.spec, update.spec, update.deployment_id)
    if is_asked_for:
        spec = scheduled_runs.as_asked_for(service.spec, spec)
    changed = with_spec(view, service, spec, now_ns, is_run=update.is_run, is_asked_for=is_asked_for)
    check_placement(view, changed, service.spec, is_deployed=update.deployment_id.startswith(CHECKED_DEPLOYMENT))
    due_ns = service.payloads_due_ns if update.is_run else 0
    return replace(changed, job_status=next_run(changed, now_ns), payloads_due_ns=due_ns)


def plan_forced_run(view: View, service: Service, now_ns: int) -> Replace:
    """Return the write that runs a job or a step again, without making that a release."""
    template = replace(service.spec.task_template, force_update=service.spec.task_template.force_update + 1)
    run = ServiceUpdate(version=service.meta.version, spec=replace(service.spec, task_template=template), is_run=True)
    return Replace(object=updated_service(view, service, run, now_ns), expected_version=service.meta.version)


def _as_of_deployment(view: View, service: Service, spec: ServiceSpec, now_ns: int) -> Service:
    service = replace(service, deployed=after_deployment(view, service, spec, now_ns), manual_change=None)
    return replace(service, update_defaults=safe_defaults(view, service, spec))


def _as_of_other_change(view: View, service: Service, spec: ServiceSpec, now_ns: int) -> Service:
    """Such a release has Docker's defaults, unless `shoal deploy` has written the service. Scaling keeps them."""
    service = replace(service, deployed=after_other_change(view, service, spec, now_ns))
    is_kept = service.update_defaults and is_same_release(service.spec, spec)
    if is_kept or is_always_guarded(service):
        return replace(service, update_defaults=safe_defaults(view, service, spec))
    return replace(service, update_defaults=UpdateDefaults.DOCKER)


def with_new_versions(view: View, service: Service, spec: ServiceSpec, now_ns: int) -> Service:
    """Return `service` with a spec that has other data of its secrets or configs."""
    service = replace(service, deployed=after_other_change(view, service, spec, now_ns))
    if is_always_guarded(service):
        service = replace(service, update_defaults=safe_defaults(view, service, spec))
    return with_spec(view, service, without_overlap(view, spec), now_ns)


def previous_spec(view: View, service: Service) -> ServiceSpec | None:
    """Return the spec that a rollback returns to, None if there is none."""
    if service.previous_spec is not None:
        return service.previous_spec
    revision = view.revision(service.id, service.previous_spec_version) if service.previous_spec_version else None
    return _as_it_ran(service, revision) if revision is not None else None


def _as_it_ran(service: Service, revision: Revision) -> ServiceSpec:
    return with_pins(revision.spec, service.images_by_revision.get(revision.spec_version, ()))


def next_spec_version(view: View, service: Service) -> int:
    """Return an unused revision number. Revisions are immutable, so a number is never reused."""
    held = [revision.spec_version for revision in view.revisions_of(service.id)]
    return max([service.spec_version, *held]) + 1


def with_spec(
    view: View, service: Service, spec: ServiceSpec, now_ns: int, *, is_run: bool = False, is_asked_for: bool = False
) -> Service:
    """Return `service` with `spec`. A scheduled run stays as it is, unless the change `is_run` or `is_asked_for`."""
    service = replace(service, last_due_ns=scheduled_runs.next_last_due_ns(service, spec))
    if not is_run and not is_asked_for and scheduled_runs.leaves_run_alone(service, spec):
        changed = _with_revision(view, service, scheduled_runs.for_next_run(service.spec, spec), now_ns, is_run)
        return scheduled_runs.with_kept_run(service, changed, view.nodes())
    if SCHEDULE.is_set(spec.labels) and not is_run and not is_asked_for:
        # it has run all the time until now
        spec = scheduled_runs.without_run(replace(service, spec=spec)).spec
    changed = _with_revision(view, service, spec, now_ns, is_run)
    return replace(changed, kept_run=None, run_node_ids=scheduled_runs.nodes_of_run(spec, view.nodes()))


def _with_revision(view: View, service: Service, spec: ServiceSpec, now_ns: int, is_run: bool) -> Service:
    """Return `service` with `spec`, which may equal its current one.

    The current spec becomes the previous one, as in Docker, unless it is still on trial, has failed, or is only sent
    again. Then the previous one stays.

    `is_run`: the change is a scheduled run. That is no release, so the previous spec stays, unless a single run that
    fails would roll back a release that works.
    """
    previous = previous_spec(view, service)
    current = current_release(view, service, now_ns)
    goes_on = is_unfinished(service) and not is_rollback(service) and is_same_release(service.spec, spec)
    is_new = previous is not None and not is_same_release(previous, service.spec)
    is_on_trial = is_new and (goes_on or not current.is_stable)
    rolls_back = update_config(spec, rollback=False).failure_action == "rollback"
    rolls_back = rolls_back and not scheduled_runs.has_scheduled_runs(spec)
    is_repeated = not is_on_trial and not is_run and is_same_spec(service.spec, spec)
    if not is_on_trial and not is_repeated and (not is_run or rolls_back):
        previous = None
    # each deployment with a new token is a revision, and these push the previous one out of the history
    is_in_history = next_spec_version(view, service) - service.previous_spec_version < KEPT_REVISIONS
    is_scaled = spec.mode != service.spec.mode and is_replicated(spec) and is_same_release(service.spec, spec)
    scaled_replicas = replicas_of(spec) if is_scaled and not AUTOSCALE.is_set(spec.labels) else service.scaled_replicas
    is_changed = spec != service.spec
    if service.deployed is not None:
        service = replace(service, deployed=with_kind(service.deployed, spec))
    if service.update_defaults:
        # a rollback, too, may bring a volume
        service = replace(service, update_defaults=safe_defaults(view, service, spec))
    changed = replace(
        service,
        spec=spec if is_changed else service.spec,
        spec_version=next_spec_version(view, service) if is_changed else service.spec_version,
        previous_spec_version=service.spec_version if previous is None else service.previous_spec_version,
        previous_spec=service.previous_spec if is_repeated and is_in_history else previous,
        passed_over_version=next_passed_over_version(service, previous, is_run=is_run),
        images_by_revision=remembered_images(view, service) if is_changed else service.images_by_revision,
        scaled_replicas=scaled_replicas if is_on_trial else None,
        shares_one_copy=shares_one_copy(view, service, spec),
        scaling=next_scaling(service, spec, is_release=replaces_all_tasks(service.spec, spec)),
    )
    return changed if is_job(spec) else with_rollout(changed, current.rollout_after(changed, is_target=not is_on_trial))


def current_release(view: View, service: Service, now_ns: int) -> CurrentRelease:
    tasks = view.tasks_of_service(service.id)
    nodes = {node.id: node for task in tasks if (node := view.get(Node, task.node_id)) is not None}
    return CurrentRelease(service, tasks, nodes, view.revision_of, now_ns)


def warnings_of_update(view: View, service: Service, changed: Service, *, is_deployed: bool = False) -> list[str]:
    """Return what an update doesn't bring about although its author may expect it, and the reverse."""
    name = service.spec.name
    # a step takes the current data whenever it runs
    outdated = [] if STEP_LABEL in changed.spec.labels else outdated_uses(view, changed.spec)
    kept = [
        f"service {name} keeps the earlier data of {use.kind} {use.name}, to which it was rolled back; "
        f"`shoal service update --force {name}` gives it the current data"
        for use in outdated
        if changed.withdrawn is None or use.id not in changed.withdrawn.payloads
    ]
    if service.spec.task_template.force_update != changed.spec.task_template.force_update:
        kept += filter(None, [unreached_build(view, changed.spec)])
    kept += dropped_auth_warnings(service.spec, changed.spec)
    surprises = _undone_by_restart(view, service, changed, is_deployed=is_deployed)
    # a deployment's board shows the next run
    if changed.kept_run is not None and not is_deployed and not is_same_release(service.spec, changed.spec):
        kept.append(
            f"service {name} gets this change with its next run; `shoal service update --force {name}` starts one now"
        )
    return ignored_volume_options(service.spec, changed.spec) + kept + surprises


def warnings_of_harm(view: View, service: Service, changed: Service, *evidence: Evidence) -> list[str]:
    """Return what a plan would have shown as harmful, for a client that has asked for none."""
    return [warning_text(effect) for effect in losses_of_change(view, service, changed, *evidence)]


def losses_of_change(view: View, service: Service, changed: Service, *evidence: Evidence) -> list[Effect]:
    return [*ended_protections(view, service, changed), *losses_of_write(view, service, changed, evidence)]


def evidence_about(spec: ServiceSpec) -> tuple[Evidence, ...]:
    """A client that has edited the stored spec has named each change, unlike one that sends a whole file."""
    return () if is_deployment(spec, is_run=False) else (Evidence.NAMED,)


def ended_protections(view: View, service: Service, changed: Service) -> list[Effect]:
    """Return an effect for each backup and lease that a change ends."""
    of_writers = [*ended_lease(view, service, changed), *further_writers(view, service, changed)]
    texts = [*ended_backups(view, service, changed), *of_writers]
    return [Effect(kind=Kind.PROTECTION_ENDS, text=text, names=(service.spec.name,)) for text in texts]


def _undone_by_restart(view: View, service: Service, changed: Service, *, is_deployed: bool) -> list[str]:
    """Return warnings if a restart by `--force`, or a hotfix, brings back what a service was rolled back from."""
    before, after = service.spec, changed.spec
    is_forced = before.task_template.force_update != after.task_template.force_update
    change = "--force" if is_forced else "this update"
    used = versions_of(view, after)
    renewed = [use for use in outdated_uses(view, before) if used.get(use.id, use.version) != use.version]
    if is_job(after) or service.payloads_due_ns:
        # these have outdated data whenever new data arrives, without any rollback
        renewed = [use for use in renewed if not is_deployed and _is_withdrawn(service, use, used[use.id])]
    parts = [f"data of {use.kind} {use.name}" for use in renewed]
    parts += ["image of its tag"] if is_forced and not is_job(after) and pins_of(before) and not pins_of(after) else []
    return [
        f"service {after.name} was rolled back, and {change} gives it the current {part} again; "
        f"`shoal service rollback {after.name}` undoes that"
        for part in parts
    ]


def _is_withdrawn(service: Service, use: PayloadUse, version: int) -> bool:
    """Whether a version has the data that an undo or a rollback has taken from a service."""
    if service.withdrawn is None or use.payload is None or use.id not in service.withdrawn.payloads:
        return False
    data = data_by_version(use.payload)
    return data.get(version) == data.get(service.withdrawn.payloads[use.id])


def warnings_of_rollback(service: Service, changed: Service) -> list[str]:
    """Return a warning if a rollback leaves the release as it is."""
    name = service.spec.name
    warning = (
        f"service {name} keeps its release: the rollback undoes only its last change, which replaced no tasks; "
        f"for an earlier release, see `shoal service history {name}` and use `shoal service rollback --to`"
    )
    return [warning] if is_same_release(service.spec, changed.spec) and not is_job(service.spec) else []


def _rolled_back(view: View, service: Service, now_ns: int) -> Service:
    previous = _require_previous(view, service)
    check_file_versions(view, previous)
    return start_rollback(view, service, previous, ROLLBACK_MESSAGE, now_ns)


def _require_previous(view: View, service: Service) -> ServiceSpec:
    previous = previous_spec(view, service)
    if previous is None:
        raise InvalidArgument(f"service {service.id} does not have a previous spec")
    return previous


def rolled_back_to(view: View, service: Service, spec_version: int, now_ns: int) -> Service:
    """Return `service` with a rollback to the given revision started.

    Raises:
        InvalidArgument: the revision is current or not stored, or something that it needs is missing or in use.
        Forbidden: the swarm no longer allows the revision's privileges.
    """
    revision = view.revision(service.id, spec_version)
    if revision is None:
        kept = ", ".join(str(each.spec_version) for each in view.revisions_of(service.id))
        raise InvalidArgument(f"service {service.spec.name} has no revision {spec_version}: available are {kept}")
    check_file_versions(view, revision.spec)
    if spec_version == service.spec_version:
        raise InvalidArgument(
            f"revision {spec_version} of service {service.spec.name} is current: choose an earlier one"
        )
    return start_rollback(
        view, service, _as_it_ran(service, revision), f"{ROLLBACK_MESSAGE} to revision {spec_version}", now_ns
    )


def start_rollback(view: View, service: Service, spec: ServiceSpec, message: str, now_ns: int) -> Service:
    try:
        spec = as_restored(view, service, spec)
        check_restorable(view, service, spec)
    except InvalidArgument as error:
        raise InvalidArgument(
            f"service {service.spec.name} can't be rolled back: {error.message}; its tasks are left alone: "
            "update it instead, or choose another revision from `shoal service history`"
        ) from None
    restored = with_spec(view, service, spec, now_ns)
    if scheduled_runs.has_scheduled_runs(spec):
        # its next run would otherwise pair the earlier code with the later secrets
        restored = replace(restored, withdrawn=withdrawal(view, spec))
    if restored.kept_run is not None:
        return restored
    if restored.rollout is None:
        # jobs start a new run instead of a rolling update, which would never complete
        return replace(restored, job_status=next_run(restored, now_ns))
    return with_rollout(
        restored, as_rollback(restored.rollout, service, restored, view.revisions_of(service.id), message, now_ns)
    )


def as_restored(view: View, service: Service, earlier: ServiceSpec) -> ServiceSpec:
    """Return an earlier spec with what is no part of a release: credentials, Traefik's routes, the wait, volumes.

    Raises:
        InvalidArgument: its labels are for another Traefik than those of the other services.
    """
    earlier = with_present_volumes(view, service, with_present_wait(view, service, earlier))
    earlier = without_overlap(view, with_present_home(view, earlier))
    spec = without_withdrawn_routes(with_newest_auth(earlier, service.spec), service.spec, view.cluster())
    if updates_start_first(service.spec) and file_images(spec) != file_images(service.spec):
        # the old tasks may still be running, and only a start brings their files back
        template = replace(spec.task_template, force_update=service.spec.task_template.force_update + 1)
        spec = replace(spec, task_template=template)
    if not is_routed(service.spec.labels):
        return spec
    return with_route_labels(spec, settings_of(view.cluster()), (each.spec for each in view.services()))


def check_restorable(view: View, service: Service, spec: ServiceSpec) -> None:
    """Check that the store would accept an earlier spec of a service, and that its tasks would find what they need.

    Raises:
        InvalidArgument: a secret, a config or a network is gone, or another service has one of the ports.
        Forbidden: the swarm no longer allows its privileges.
    """
    check_privileges(view, spec)
    check_payloads(view, spec)
    check_versions(view, spec)
    check_routes(view, spec)
    for attachment in spec.task_template.networks:
        if attachment.target not in PREDEFINED and view.get(Network, attachment.target) is None:
            raise InvalidArgument(f"network {attachment.target} not found")
    check_has_ingress(view, spec)
    claims = Claims(view)
    for port in map(complete, spec.endpoint_spec.ports if spec.endpoint_spec else ()):
        is_shared = port.publish_mode == "host" and view.port_user(port.protocol, port.published_port) is None
        if port.published_port and not is_shared and claims.port_used(service, port.protocol, port.published_port):
            raise InvalidArgument(f"port '{port.published_port}' is already in use by another service")


def without_released_ports(service: Service, spec: ServiceSpec) -> Endpoint:
    """The allocator would release them a moment later, but another service may take them in the same entry."""
    released = published_ports(service.spec) - published_ports(spec)
    kept = (port for port in service.endpoint.ports if (port.protocol, port.published_port) not in released)
    return replace(service.endpoint, ports=tuple(kept))


def promotion_of(service: Service, now_ns: int) -> PatchService:
    """Return the action that continues an update beyond its canaries.

    Raises:
        InvalidArgument: the service isn't waiting for promotion.
    """
    if not awaits_promotion(service):
        status = service.update_status
        state = f"its update is {status.state}" if status is not None else "no update is in progress"
        raise InvalidArgument(f"service {service.spec.name} is not waiting for promotion: {state}")
    return promotion(service, now_ns)


def next_run(service: Service, now_ns: int) -> JobStatus | None:
    """Return the status of a job after an update. Even one that changes nothing starts a run, unless that is kept."""
    if service.job_status is None or service.kept_run is not None:
        return service.job_status
    return JobStatus(iteration=service.job_status.iteration + 1, last_execution_ns=now_ns)


def mode_word(mode: ServiceMode) -> str:
    """Return the name of a mode as used in stack files."""
    if mode.replicated is not None:
        return "replicated"
    if mode.global_ is not None:
        return "global"
    return "replicated-job" if mode.replicated_job is not None else "global-job"


def _prepare(view: View, spec: ServiceSpec) -> ServiceSpec:
    spec = with_route_labels(
        _with_networks(view, spec), settings_of(view.cluster()), (each.spec for each in view.services())
    )
    prepared = prepare_service(spec)
    stored = view.by_name(Service, prepared.name)
    check_replicas(prepared, stored)
    check_placeholders(prepared)
    _check_no_ingress(view, prepared)
    check_has_ingress(view, prepared)
    check_payloads(view, prepared)
    if not SERVICE.keys().isdisjoint(prepared.labels):
        check_missed(prepared.labels, stored.spec.labels if stored is not None else {})
        check_privileges(view, prepared)
        check_service_backups(view, prepared)
        check_scaling(prepared)
        check_following(prepared)
    check_routes(view, prepared)
    return as_stored(prepared)


def check_privileges(view: View, spec: ServiceSpec) -> None:
    """Check that the swarm allows the privileges a spec requests. Raises Forbidden."""
    cluster = view.cluster()
    allowed = parse_allowed(cluster.spec.labels) if cluster is not None else frozenset()
    check_allowed(parse_privileges(spec.labels), allowed)


def _auth_source(view: View, service: Service, source: str) -> ServiceSpec:
    if source in ("", AUTH_FROM_SPEC):
        return service.spec
    if source != AUTH_FROM_PREVIOUS_SPEC:
        raise InvalidArgument(f'unsupported registryAuthFrom value: "{source}": use "spec" or "previous-spec"')
    return _require_previous(view, service)


def _with_networks(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with network references replaced by ids. Raises NotFound."""
    attachments = spec.task_template.networks or spec.networks
    if not attachments:
        return spec
    resolved: dict[str, NetworkAttachmentConfig] = {}
    for attachment in attachments:
        network = find_network(view, attachment.target)
        if attachment.driver_opts and driver_of(network.spec) in ("host", NO_DRIVER):
            raise InvalidArgument(
                f"--network {attachment.target}: driver-opt: this network has no links to apply options to: omit them"
            )
        resolved.setdefault(network.id, replace(attachment, target=network.id))
    return replace(spec, networks=(), task_template=replace(spec.task_template, networks=tuple(resolved.values())))


def check_has_ingress(view: View, spec: ServiceSpec) -> None:
    """Reject ports for the routing mesh if there is none. Raises InvalidArgument."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    needs_ingress = is_routed(spec.labels) or any(port.publish_mode == "ingress" for port in ports)
    if needs_ingress and not any(network.spec.ingress for network in view.find(Network)):
        raise InvalidArgument(
            "service needs ingress network, but no ingress network is present: make one (docker network create -d "
            "overlay --ingress NAME), or publish with mode=host"
        )


def _check_no_ingress(view: View, spec: ServiceSpec) -> None:
    for attachment in spec.task_template.networks:
        network = find_network(view, attachment.target)
        if network.spec.ingress:
            raise InvalidArgument(f'Service cannot be explicitly attached to the ingress network "{network.spec.name}"')
