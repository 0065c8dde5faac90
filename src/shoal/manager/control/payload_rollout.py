"""Rolls out new data of a secret or config to the services that use it.

The data becomes a new version, and each service gets a revision that refers to it, so the service's own update policy
applies and a rollback restores the old data. Jobs keep their version until they are updated, because a new revision
would run them again. So do the steps of `pre_start`, and migrations whose release was taken back.

A deployment writes secrets and configs first and services afterwards. Its services take the data with their own update,
so that old code never starts with it and a rollback restores both.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial

from shoal.core.deployments.manual_changes import with_new_payload
from shoal.core.deployments.pruning import is_being_replaced
from shoal.core.services.defaults import is_job
from shoal.core.services.payload_versions import Payload, shrunk_to, stored_bytes, version_to_use, with_new_data
from shoal.core.validation.payload import validate_config, validate_secret
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import STEP_LABEL
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.manager.control.rollback_target import specs_of_unfinished_update
from shoal.manager.control.service_payloads import current_versions, versions_of, with_versions
from shoal.manager.control.service_plans import previous_spec, with_new_versions
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.model.actions import Action, Replace
from shoal.model.base import replace
from shoal.model.objects import Config, Secret, Service
from shoal.model.specs import ServiceSpec
from shoal.store.feed import of_services
from shoal.store.store import Store
from shoal.store.view import View

# a payload is written with all its versions as one log entry
MAX_VERSIONS_BYTES = 1_000_000
# how long a service waits for the update that a deployment has announced; clients ask registries in between
DEPLOYMENT_WAIT_NS = 120 * SECOND_NS


def with_data(view: View, payload: Payload, data: bytes) -> Payload:
    """Return the payload with new data, and with the earlier versions that services may still need.

    Where these don't fit, the oldest revisions lose their data, and a rollback to them is refused.

    Raises:
        InvalidArgument: invalid data, or the versions in use no longer fit into a log entry.
    """
    changed = with_new_data(payload, data, set(_versions_used(view, payload.id)))
    if isinstance(changed, Secret):
        validate_secret(changed.spec)
    else:
        validate_config(changed.spec)
    if stored_bytes(changed) > MAX_VERSIONS_BYTES:
        changed = shrunk_to(changed, MAX_VERSIONS_BYTES, _spare_versions(view, payload))
    if (total := stored_bytes(changed)) > MAX_VERSIONS_BYTES:
        raise InvalidArgument(
            f"the versions of {payload.spec.name} in use have {total} bytes, the limit is {MAX_VERSIONS_BYTES}: "
            "create a new one and update the services to use it"
        )
    return changed


def _spare_versions(view: View, payload: Secret | Config) -> list[int]:
    """Return the earlier versions that no task needs, the oldest first, and those of a plain rollback last."""
    services = list(view.services())
    needed = {versions_of(view, spec).get(payload.id) for each in services for spec in _live_specs(view, each)}
    previous = {versions_of(view, previous_spec(view, each)).get(payload.id) for each in services}
    spare = (each.version for each in payload.earlier if each.version not in needed)
    return sorted(spare, key=lambda version: (version in previous, version))


def _live_specs(view: View, service: Service) -> list[ServiceSpec]:
    tasks = (task for task in view.tasks_of_service(service.id) if task.is_wanted)
    of_tasks = (view.revision_of(task).spec for task in tasks if not task.status.state.is_terminal)
    return [service.spec, *of_tasks, *specs_of_unfinished_update(view, service)]


def _versions_used(view: View, payload_id: str) -> Iterator[int]:
    for service in view.find(Service):
        for spec in (service.spec, service.previous_spec, *(each.spec for each in view.revisions_of(service.id))):
            version = versions_of(view, spec).get(payload_id)
            if version is not None:
                yield version


def users_of(view: View, payload: Secret | Config) -> Iterator[tuple[Service, int]]:
    """Yield the services that new data is rolled out to, each with the version that it uses."""
    for service in view.find(Service):
        version = versions_of(view, service.spec).get(payload.id)
        if version is not None and not is_job(service.spec):
            yield service, version


def has_outdated_users(view: View, payload: Secret | Config) -> bool:
    """Whether a service or a job has other data than the current one."""
    versions = [versions_of(view, service.spec).get(payload.id) for service in view.find(Service)]
    return any(version_to_use(payload, version) != version for version in versions if version is not None)


def roll_out(
    view: View, payload: Secret | Config, deployed: Collection[str], now_ns: int, *, to_others: bool
) -> Iterator[Action]:
    """Yield the actions that bring a payload's current data to the services that don't have it.

    Args:
        view: the store before the payload is written.
        payload: as it will be written.
        deployed: names of services that are about to be updated, and take the data then.
        now_ns: the current time.
        to_others: also update the other services.
    """
    for service, version in users_of(view, payload):
        if version_to_use(payload, version) == version:
            continue
        if service.spec.name in deployed:
            yield _write(replace(service, payloads_due_ns=now_ns + DEPLOYMENT_WAIT_NS))
        elif to_others and not (is_being_replaced(view, service.spec) or _runs_only_when_deployed(service)):
            renewed = partial(with_versions, versions={payload.id: payload.data_version})
            changed = with_new_versions(view, service, renewed(service.spec), now_ns)
            yield _write(with_new_payload(view, changed, renewed, now_ns))


def _runs_only_when_deployed(service: Service) -> bool:
    """A withdrawn migration keeps its spec, and would change the database for code that no longer runs."""
    return STEP_LABEL in service.spec.labels or service.is_withdrawn


def _write(service: Service) -> Action:
    return Replace(object=service, expected_version=service.meta.version)


def late_payloads(store: Store, clock: Clock) -> Reconciler:
    """Roll out new data to the services that a deployment didn't update after all."""
    return Reconciler(
        name="late payloads",
        store=store,
        clock=clock,
        kinds=("service",),
        only=of_services(lambda service: service.payloads_due_ns),
        keys_of_change=lambda _view, change: (change.id,),
        all_keys=lambda view: [service.id for service in view.find(Service) if service.payloads_due_ns],
        plan=each_key(plan_late_payloads),
    )


def plan_late_payloads(view: View, service_id: str, now_ns: int) -> ReconcileResult:
    """Return the write that gives a service the data it has waited for, or when that is due."""
    service = view.get(Service, service_id)
    if service is None or not service.payloads_due_ns:
        return ReconcileResult()
    if service.payloads_due_ns > now_ns:
        return ReconcileResult(wake_at_ns=service.payloads_due_ns)
    changed = replace(service, payloads_due_ns=0)
    spec = with_versions(service.spec, current_versions(view, service.spec, service.spec))
    if spec != service.spec:
        changed = with_new_versions(view, changed, spec, now_ns)
    return ReconcileResult(actions=(_write(changed),), why=(f"{spec.name}: no deployment has brought its new data",))
