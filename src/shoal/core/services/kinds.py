"""Decides whether a service is a server, runs once, or runs on a schedule. Pure.

A restart policy doesn't say that. With `restart: on-failure`, a web server that prints its usage exits with 0, just as
a migration does. The difference lies in the past: the server's earlier release kept running. So the kind is decided
whenever a spec is written, and stored with the service. The first row that fits decides:

    it has a schedule                                      scheduled
    it is a job, or another service awaits its completion  one-shot
    it has served, has a route, or is always restarted     server
    it is never restarted, and has no ports                one-shot
    anything else                                          undecided, until it has served or finished
"""

from __future__ import annotations

from shoal.core.services.declarations import earlier_declaration
from shoal.core.services.defaults import is_job, restart_policy, update_config
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import is_routed
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import Declaration, DeployedService, ServiceKind
from shoal.model.states import TaskState

# A task that runs for longer is a worker, even if it exits with 0: it renews itself, or has lost its broker.
MAX_FINISHING_NS = 600 * SECOND_NS


def kind_of(service: Service) -> ServiceKind:
    """Return the stored kind. For a service that has none, return what its spec alone says."""
    if service.deployed is not None:
        return service.deployed.kind
    is_of_stack = NAMESPACE_LABEL in service.spec.labels
    return decide_kind(service.spec, Declaration(may_finish=is_of_stack), has_served=False)


def is_meant_to_end(service: Service) -> bool:
    return kind_of(service) in (ServiceKind.ONE_SHOT, ServiceKind.SCHEDULED)


def decide_kind(spec: ServiceSpec, declaration: Declaration, *, has_served: bool) -> ServiceKind:
    if has_scheduled_runs(spec):
        return ServiceKind.SCHEDULED
    if is_job(spec) or declaration.is_awaited:
        return ServiceKind.ONE_SHOT
    condition = restart_policy(spec.task_template).condition
    may_finish = declaration.may_finish and spec.task_template.restart_policy is None
    is_always_restarted = condition == "any" and not may_finish
    if has_served or is_routed(spec.labels) or is_always_restarted:
        return ServiceKind.SERVER
    if condition == "none" and not has_clients(spec):
        return ServiceKind.ONE_SHOT
    return ServiceKind.UNDECIDED


def is_server_only_by_its_past(service: Service) -> bool:
    deployed = service.deployed
    if deployed is None or deployed.kind != ServiceKind.SERVER or has_clients(service.spec):
        return False
    return decide_kind(service.spec, deployed.declaration, has_served=False) != ServiceKind.SERVER


def with_kind(deployed: DeployedService, spec: ServiceSpec) -> DeployedService:
    """Return what is stored with a new spec."""
    return replace(deployed, kind=decide_kind(spec, deployed.declaration, has_served=deployed.has_served))


def has_clients(spec: ServiceSpec) -> bool:
    """Whether a service has a route or a published port."""
    return is_routed(spec.labels) or (spec.endpoint_spec is not None and bool(spec.endpoint_spec.ports))


def as_observed(view: SwarmView, service: Service, now_ns: int) -> DeployedService:
    """Return what is stored about a service, with what its present tasks show. Ask before they are replaced."""
    spec, tasks = service.spec, view.tasks_of_service(service.id)
    deployed = service.deployed or DeployedService(declaration=earlier_declaration(view, spec))
    if has_scheduled_runs(spec) or is_job(spec) or deployed.declaration.is_awaited:
        return with_kind(deployed, spec)
    has_completed = any(task.status.state == TaskState.COMPLETE for task in tasks)
    # a script that is restarted for ever runs for a while each time
    least_ns = MAX_FINISHING_NS if has_completed else update_config(spec, rollback=False).monitor
    has_served = deployed.has_served or any(_has_served(task, least_ns, now_ns) for task in tasks)
    deployed = with_kind(replace(deployed, has_served=has_served), spec)
    is_running = any(task.is_wanted and not task.status.state.is_terminal for task in tasks)
    if deployed.kind == ServiceKind.UNDECIDED and has_completed and not is_running:
        return replace(deployed, kind=ServiceKind.ONE_SHOT)
    return deployed


def _has_served(task: Task, least_ns: int, now_ns: int) -> bool:
    if not task.running_since_ns:
        return False
    if task.status.state == TaskState.RUNNING:
        return now_ns - task.running_since_ns >= least_ns
    has_listened = bool(task.status.listening_ports)
    if task.status.state == TaskState.COMPLETE:
        ran_ns = task.status.applied_at_ns - task.running_since_ns
        return has_listened and ran_ns >= MAX_FINISHING_NS
    return has_listened


def works_towards_an_end(service: Service, task: Task, spec: ServiceSpec) -> bool:
    """Whether a task that has begun will end by itself. `spec` is the task's own."""
    if kind_of(service) != ServiceKind.ONE_SHOT:
        return False
    is_awaited = service.deployed is not None and service.deployed.declaration.is_awaited
    if is_job(spec) or is_awaited:
        return True
    # the first release of a server with `restart: "no"`
    container = spec.task_template.container_spec
    check = container.healthcheck if container is not None else None
    has_check = check is not None and bool(check.test) and check.test[0] != "NONE"
    return not (has_check and task.status.state == TaskState.RUNNING)
