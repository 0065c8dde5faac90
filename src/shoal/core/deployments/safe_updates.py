"""Chooses how a service is updated where its Compose file doesn't say. Pure.

The defaults hold key by key: with `update_config: {monitor: 10s}`, a site still starts first and is still rolled back.
The choice is stored beside the spec, because a change of the spec would show in the plan of an unchanged file.
"""

from __future__ import annotations

from shoal.core.data.volumes.kinds import KindDecision, VolumeKinds, named_mounts
from shoal.core.data.volumes.overlap import label_for
from shoal.core.networks.kinds import PREDEFINED_BY_NAME
from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.services.data_sources import all_mounts, has_one_slot, is_replaceable, may_hold_data, runs_once
from shoal.core.services.kept_mounts import is_unnamed
from shoal.core.services.kinds import decide_kind, has_clients
from shoal.core.services.mount_names import short_name_of
from shoal.core.settings.service import DEVICES, FAILOVER, PRIMARY, QUORUM, REPLACEABLE, STATEFUL
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service
from shoal.model.rollouts import UpdateDefaults
from shoal.model.specs import EndpointSpec, ServiceSpec
from shoal.model.stacks.deployed_services import DeployedService, ServiceKind
from shoal.model.stacks.effects import Effect, hint
from shoal.model.status.finding import listed
from shoal.model.volumes.kinds import VolumeKind


def safe_defaults(view: SwarmView, service: Service, spec: ServiceSpec) -> UpdateDefaults:
    """Return the defaults for the update of a service to `spec`. `service.deployed` is that of the new spec."""
    deployed = service.deployed or DeployedService(may_start_first=True)
    if not _gets_defaults(deployed, spec):
        return UpdateDefaults.DOCKER
    if not _is_reached(deployed, spec) or not deployed.may_start_first:
        return UpdateDefaults.STOP_FIRST
    if has_unnamed_state(view, service, spec) or _is_exclusive(spec) or _mounts_for_one_task(view, service, spec):
        return UpdateDefaults.STOP_FIRST
    return UpdateDefaults.START_FIRST


def outage_advice(view: SwarmView, before: Service, after: Service) -> list[Effect]:
    """Say so if a site stops for an update only because Shoal doesn't know what its volumes hold."""
    deployed, spec = after.deployed, after.spec
    if deployed is None or not replaces_all_tasks(before.spec, spec):
        return []
    has_order = spec.update_config is not None and bool(spec.update_config.order)
    could_start_first = _is_reached(deployed, spec) and deployed.may_start_first and not _is_exclusive(spec)
    if after.update_defaults != UpdateDefaults.STOP_FIRST or has_order or not could_start_first:
        return []
    mounts = _mounts_for_one_task(view, after, spec)
    is_unknown = all(each.kind == VolumeKind.OTHER and not each.is_stated for _, each in mounts)
    if not mounts or not is_unknown or not has_one_slot(spec) or has_unnamed_state(view, after, spec):
        return []
    names = listed([short_name_of(spec, mount) for mount, _ in mounts])
    reason = mounts[0][1].reason
    notice = (
        f"{spec.name} fails requests during this update and later ones: its old task stops before the new one starts, "
        f"since {names} may be meant for one task at a time ({reason}); if two can share it, as with uploads but not "
        f"SQLite, add {label_for(spec, [mount for mount, _ in mounts])} under deploy.labels"
    )
    if any(is_unnamed(mount) for mount, _ in mounts):
        notice += f"; for a cache, list its path in {REPLACEABLE} instead"
    return [hint(notice)]


def _mounts_for_one_task(view: SwarmView, service: Service, spec: ServiceSpec) -> list[tuple[Mount, KindDecision]]:
    """Return the writable mounts of the present release and the next that don't just hold files."""
    kinds, found = VolumeKinds(view, [spec]), {}
    for source, mount in (*named_mounts(service), *named_mounts(replace(service, spec=spec))):
        if may_hold_data(mount) and (decision := kinds.of(source)).kind != VolumeKind.FILES:
            found[source] = (mount, decision)
    return list(found.values())


def has_unnamed_state(view: SwarmView, service: Service, spec: ServiceSpec) -> bool:
    """Whether the tasks keep something that no mount names."""
    is_stateful = STATEFUL.of(spec.labels) and not any(map(may_hold_data, all_mounts(spec)))
    targets = {target for task in view.tasks_of_service(service.id) for target in task.anonymous_volumes}
    has_anonymous_volumes = any(not is_replaceable(spec, target) for target in targets)
    return is_stateful or QUORUM.of(spec.labels) or has_anonymous_volumes


def is_always_guarded(service: Service) -> bool:
    """Whether updates outside a deployment get the defaults too, such as `service update` or `secret update`."""
    return service.deployed is not None and service.deployed.declaration.is_always_guarded


def _gets_defaults(deployed: DeployedService, spec: ServiceSpec) -> bool:
    """Jobs never do. Any other service does if it has clients, or is a server that is always guarded."""
    kind = decide_kind(spec, deployed)
    if kind in (ServiceKind.ONE_SHOT, ServiceKind.SCHEDULED):
        return False
    is_guarded_server = kind == ServiceKind.SERVER and deployed.declaration.is_always_guarded
    return is_guarded_server or _is_reached(deployed, spec)


def _is_reached(deployed: DeployedService, spec: ServiceSpec) -> bool:
    """Whether a service has clients, if only the proxy of its own project."""
    if has_clients(spec) or not deployed.declaration.are_ports_of_image:
        return has_clients(spec) or bool(deployed.declaration.exposed_ports)
    # A scheduler may share the site's image without ever listening, and two of it must not run at once.
    return deployed.began_with_image_ports and deployed.has_listened


def has_always_started_first(spec: ServiceSpec) -> bool:
    """Whether a deployment starts this spec first by default. Any other service may rely on stopping first."""
    return spec.update_config is None and has_clients(spec) and not runs_once(spec)


def with_open_keys(service: Service, prepared: ServiceSpec, submitted: ServiceSpec) -> ServiceSpec:
    """Return a spec to store, without the order and the failure action that validation has added for Docker.

    These keys are open: the user has left them out, so the defaults decide at each update.
    """
    if service.deployed is None:
        return prepared
    stored = service.spec.update_config
    had_open_keys = stored is not None and not (stored.order and stored.failure_action)
    if not had_open_keys and not _gets_defaults(service.deployed, prepared):
        return prepared
    update, rollback = prepared.update_config, prepared.rollback_config
    if update is not None and submitted.update_config is not None:
        given = submitted.update_config
        update = replace(update, order=given.order, failure_action=given.failure_action)
    if rollback is not None and submitted.rollback_config is not None:
        rollback = replace(rollback, order=submitted.rollback_config.order)
    return replace(prepared, update_config=update, rollback_config=rollback)


def _is_exclusive(spec: ServiceSpec) -> bool:
    """Whether a task has something that its successor can't have at the same time."""
    return (
        any(port.publish_mode == "host" for port in (spec.endpoint_spec or EndpointSpec()).ports)
        or any(network.target == PREDEFINED_BY_NAME["host"].id for network in spec.task_template.networks)
        or any(setting.is_set(spec.labels) for setting in (DEVICES, FAILOVER, PRIMARY))
    )
