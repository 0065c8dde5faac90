"""Decides whether a service is a server, runs once, or runs on a schedule. Pure.

A restart policy doesn't say that. With `restart: on-failure`, a web server that prints its usage exits with 0, just as
a migration does. The difference lies in the past: the server's earlier release kept running. So the kind is decided
whenever a spec is written, and stored with the service. The first row that fits decides:

    it has a schedule                                      scheduled
    it is a job, or another service awaits its completion  one-shot
    its label shoal.kind says so                           server, or one-shot
    it has a route, or is always restarted                 server
    it is never restarted, has no ports, and has finished  one-shot
    it has served                                          server
    it is never restarted, and has no ports                one-shot
    anything else                                          undecided, until it has served or finished
"""

from __future__ import annotations

from shoal.core.services.declarations import recorded_declaration
from shoal.core.services.defaults import is_job, restart_policy, update_config
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import KIND, is_routed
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
    return decide_kind(service.spec, DeployedService(declaration=Declaration(may_finish=is_of_stack)))


def is_meant_to_end(service: Service) -> bool:
    spec = service.spec
    if service.deployed is None and spec.task_template.restart_policy is None and not is_job(spec):
        # most services of a large swarm are spared the table
        return False
    return kind_of(service) in (ServiceKind.ONE_SHOT, ServiceKind.SCHEDULED)


def is_declared_job(service: Service) -> bool:
    """A service that merely isn't restarted may be a server, and never end."""
    is_migration = service.deployed is not None and service.deployed.declaration.is_awaited
    is_stated = KIND.of(service.spec.labels) == "once"
    return is_migration or is_stated or is_job(service.spec) or has_scheduled_runs(service.spec)


def decide_kind(spec: ServiceSpec, facts: DeployedService) -> ServiceKind:
    if has_scheduled_runs(spec):
        return ServiceKind.SCHEDULED
    if is_job(spec) or facts.declaration.is_awaited:
        return ServiceKind.ONE_SHOT
    if stated := KIND.of(spec.labels):
        return ServiceKind.SERVER if stated == "server" else ServiceKind.ONE_SHOT
    condition = restart_policy(spec.task_template).condition
    may_finish = facts.declaration.may_finish and spec.task_template.restart_policy is None
    is_always_restarted = condition == "any" and not may_finish
    if is_routed(spec.labels) or is_always_restarted:
        return ServiceKind.SERVER
    looks_like_a_script = condition == "none" and not has_clients(spec)
    if looks_like_a_script and (facts.has_finished or not facts.served_ns):
        return ServiceKind.ONE_SHOT
    return ServiceKind.SERVER if facts.served_ns else ServiceKind.UNDECIDED


def is_server_only_by_its_past(service: Service) -> bool:
    deployed = service.deployed
    if deployed is None or deployed.kind != ServiceKind.SERVER or has_clients(service.spec):
        return False
    return decide_kind(service.spec, replace(deployed, served_ns=0)) != ServiceKind.SERVER


def with_kind(deployed: DeployedService, spec: ServiceSpec) -> DeployedService:
    """Return what is stored with a new spec."""
    return replace(deployed, kind=decide_kind(spec, deployed))


def has_clients(spec: ServiceSpec) -> bool:
    """Whether a service has a route or a published port."""
    return is_routed(spec.labels) or (spec.endpoint_spec is not None and bool(spec.endpoint_spec.ports))


def as_observed(view: SwarmView, service: Service, now_ns: int, *, is_replaced: bool = True) -> DeployedService:
    """Return what is stored about a service, with what its tasks show.

    `is_replaced`: its release ends now. A task that is still running then will never show whether it would have ended.
    """
    spec, tasks = service.spec, view.tasks_of_service(service.id)
    facts = service.deployed or DeployedService(declaration=recorded_declaration(view, spec))
    if has_scheduled_runs(spec) or is_job(spec) or facts.declaration.is_awaited:
        return with_kind(facts, spec)
    has_completed = any(task.status.state == TaskState.COMPLETE for task in tasks)
    has_listener = any(task.status.listening_ports for task in tasks if task.status.state == TaskState.RUNNING)
    # a script that is restarted for ever runs for a while each time
    trusts_short_runs = is_replaced and (has_listener or not has_completed)
    least_ns = update_config(spec, rollback=False).monitor if trusts_short_runs else MAX_FINISHING_NS
    served_ns = max([facts.served_ns, *(_served_ns(task, least_ns, now_ns) for task in tasks)])
    last = max(tasks, key=lambda task: task.meta.created_version, default=None)
    has_ended = last is not None and last.status.state == TaskState.COMPLETE
    facts = replace(
        facts,
        served_ns=served_ns,
        has_finished=facts.has_finished or (last is not None and has_ended and _ran_ns(last, now_ns) >= served_ns),
        has_listened=facts.has_listened or any(task.status.listening_ports for task in tasks),
    )
    facts = with_kind(facts, spec)
    if facts.kind == ServiceKind.UNDECIDED and has_ended:
        return replace(facts, kind=ServiceKind.ONE_SHOT)
    return facts


def with_present_kind(view: SwarmView, service: Service, now_ns: int) -> Service:
    """Return a service with what its tasks have proven since it was written, such as that a slow script has ended."""
    deployed = service.deployed
    if deployed is None or (deployed.kind != ServiceKind.UNDECIDED and not is_server_only_by_its_past(service)):
        return service
    return replace(service, deployed=as_observed(view, service, now_ns, is_replaced=False))


def _ran_ns(task: Task, now_ns: int) -> int:
    until_ns = task.status.applied_at_ns if task.status.state.is_terminal else now_ns
    return until_ns - task.running_since_ns if task.running_since_ns else 0


def _served_ns(task: Task, least_ns: int, now_ns: int) -> int:
    """Return how long a task has run, if that shows a server; otherwise 0."""
    ran_ns, has_listened = _ran_ns(task, now_ns), bool(task.status.listening_ports)
    if task.status.state == TaskState.RUNNING:
        shows_server = ran_ns >= least_ns
    elif task.status.state == TaskState.COMPLETE:
        shows_server = has_listened and ran_ns >= MAX_FINISHING_NS
    else:
        shows_server = has_listened or ran_ns >= MAX_FINISHING_NS
    return ran_ns if shows_server else 0


def works_towards_an_end(service: Service, task: Task, spec: ServiceSpec) -> bool:
    """Whether a task that has begun will end by itself. `spec` is the task's own."""
    if kind_of(service) != ServiceKind.ONE_SHOT:
        return False
    is_awaited = service.deployed is not None and service.deployed.declaration.is_awaited
    if is_job(spec) or is_awaited or KIND.of(spec.labels):
        return True
    # the first release of a server with `restart: "no"`
    if task.status.listening_ports:
        return False
    container = spec.task_template.container_spec
    check = container.healthcheck if container is not None else None
    has_check = check is not None and bool(check.test) and check.test[0] != "NONE"
    return not (has_check and task.status.state == TaskState.RUNNING)
