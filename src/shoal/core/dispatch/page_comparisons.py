"""Says which pages a new task must answer before it gets visitors, and which old task sets the standard. Pure.

The new task's node asks both tasks (`agent/page_check.py`), and the task stays `starting` while its answer is worse.
The rollout decides when that has lasted too long (`core/orchestrate/update_progress.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.dispatch.ingress import is_serving, mesh_address
from shoal.core.members.quorum import has_members
from shoal.core.networks.kinds import OVERLAY_DRIVER
from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.orchestrate.phase import FINISHED, is_rollback, phase_of
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.routes.labels import routing_of
from shoal.core.routes.options import RouteOptions
from shoal.core.routes.pages import Page, is_checked, pages_of_spec
from shoal.core.services.declarations import newest_deployment
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import DEPENDS_ON, PRIMARY, is_routed
from shoal.core.tasks.reachability import is_down
from shoal.core.versions import is_upgraded
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.containers.project_files import LABEL_PREFIX
from shoal.model.containers.spec import ContainerSpec
from shoal.model.deployments import DeploymentPhase
from shoal.model.objects import Service, Task
from shoal.model.page_checks import PageComparison, Standard, TaskRequest
from shoal.model.route_steps import ForwardAuth, Headers, Maintenance, Redirect, RewritePath, StripPrefix
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState

MAX_COMPARISONS = 8
# behind these, a task gets another request than the visitor's, or none
_UNKNOWN_REQUEST = (ForwardAuth, Maintenance, Redirect, RewritePath)


def _is_compared(service: Service) -> bool:
    """Whether a service's new tasks may have to answer first. A standby or a lone member may answer anything."""
    if service.deployed is None or phase_of(service) in FINISHED:
        return False
    has_pages = is_routed(service.spec.labels) or bool(service.deployed.declaration.build)
    return has_pages and not has_members(service) and not PRIMARY.is_set(service.spec.labels)


def with_comparisons(view: SwarmView, task: Task) -> Task:
    """Return a task as its node needs it."""
    service = view.service(task.service_id)
    if task.status.state >= TaskState.RUNNING or service is None or not _is_compared(service):
        return task
    # a task of the release that is being rolled back must not get visitors at the last moment
    is_returning = is_rollback(service) and not replaces_all_tasks(view.revision_of(task).spec, service.spec)
    old = None if is_returning else _old_task(view, task)
    if old is None or not is_upgraded(view, since="0.10"):
        return task
    find = _at_routes if is_routed(service.spec.labels) else _behind_proxy
    return replace(task, page_comparisons=tuple(find(view, service, task, old))[:MAX_COMPARISONS])


def tasks_to_compare_anew(view: SwarmView, changes: Iterable[tuple[object, object]]) -> tuple[str, ...]:
    """Return the starting tasks whose comparisons may differ after these changes, each an object before and after."""
    # by service: the oldest revision that is affected
    versions: dict[str, int] = {}
    for old, new in changes:
        if isinstance(old, Service) and isinstance(new, Service) and old.spec_version != new.spec_version:
            versions[old.id] = 0
        elif isinstance(old, Task) and is_serving(old) != (isinstance(new, Task) and is_serving(new)):
            versions[old.service_id] = min(old.spec_version, versions.get(old.service_id, old.spec_version))
    services = filter(_is_compared, filter(None, map(view.service, versions)))
    return tuple(
        task.id
        for service in services
        for task in view.tasks_of_service(service.id)
        if task.node_id and task.status.state < TaskState.RUNNING and task.spec_version > versions[service.id]
    )


def _old_task(view: SwarmView, task: Task) -> Task | None:
    """Return a serving task of an earlier release; if possible, one that no link between nodes separates from this."""
    spec = view.revision_of(task).spec
    earlier = [each for each in view.tasks_of_service(task.service_id) if each.spec_version < task.spec_version]
    for other in sorted(filter(is_serving, earlier), key=lambda each: (each.node_id != task.node_id, each.id)):
        if not is_down(view.node(other.node_id)) and replaces_all_tasks(view.revision_of(other).spec, spec):
            return other
    return None


def _at_routes(view: SwarmView, service: Service, task: Task, old: Task) -> Iterator[PageComparison]:
    revision_of = routed_revisions(view, service)
    spec = revision_of(task).spec
    before, after = _options_by_address(revision_of(old).spec), _options_by_address(spec)
    for page in sorted(pages_of_spec(spec), key=lambda page: page.is_alias):
        # a new address has no standard
        if page.address not in before:
            continue
        new_request, old_request = _request(page, after[page.address], task), _request(page, before[page.address], old)
        if new_request is not None and old_request is not None:
            old_request = replace(old_request, port=old_request.port or old.status.exposed_port)
            # these requests lack the login and the address that the task's visitors have
            highest = Standard.ANSWER if after[page.address].restrictions else Standard.PAGE
            yield PageComparison(url=page.url, new=new_request, old=old_request, highest=highest)


def _options_by_address(spec: ServiceSpec) -> dict[str, RouteOptions]:
    routing = routing_of(spec.labels)
    return {str(address): options for address, options in routing.routes.items()} if routing is not None else {}


def _request(page: Page, options: RouteOptions, task: Task) -> TaskRequest | None:
    """Return the request that a gateway would send to a task; None if that can't be imitated."""
    address, path, headers = mesh_address(task), page.path, {}
    if not address or options.protocol == "h2c" or any(isinstance(step, _UNKNOWN_REQUEST) for step in options.steps):
        return None
    for step in options.steps:
        if isinstance(step, StripPrefix) and (prefix := next(filter(path.startswith, step.prefixes), "")):
            path, headers["x-forwarded-prefix"] = "/" + path.removeprefix(prefix).removeprefix("/"), prefix
        elif isinstance(step, Headers):
            headers |= dict(line.split(":", 1) for line in step.request)
    return TaskRequest(
        address=address, port=options.port, host=page.host, path=path, protocol=options.protocol, headers=headers
    )


def _behind_proxy(view: SwarmView, service: Service, task: Task, old: Task) -> Iterator[PageComparison]:
    """Nobody knows what the proxy makes of a request, so only silence or a server error counts."""
    proxies = (proxy for proxy in _proxies_of(view, service) if not _gets_new_files(view, proxy))
    pages = (page for proxy in proxies for page in pages_of_spec(proxy.spec))
    page = next(pages, None)
    new_addresses, old_addresses = _overlay_addresses(task), _overlay_addresses(old)
    network_id = min(new_addresses.keys() & old_addresses.keys(), default="")
    if page is None or not network_id or not is_checked(service.spec):
        return
    for port in sorted(set(task.exposed_ports).intersection(old.status.listening_ports or ())):
        new = TaskRequest(
            address=new_addresses[network_id], port=port, host=page.host, path=page.path, is_from_gateway=False
        )
        before = replace(new, address=old_addresses[network_id])
        yield PageComparison(url=page.url, new=new, old=before, highest=Standard.ANSWER)


def _proxies_of(view: SwarmView, service: Service) -> Iterator[Service]:
    routed = (other for other in view.services() if is_routed(other.spec.labels))
    for other in sorted(routed, key=lambda each: each.spec.name):
        if any(dependency.service == service.spec.name for dependency in DEPENDS_ON.of(other.spec.labels)):
            yield other


def _gets_new_files(view: SwarmView, proxy: Service) -> bool:
    """Whether the running deployment reconfigures a proxy. Its backend may then need other requests than before."""
    deployment = newest_deployment(view, stack_label(proxy.spec))
    before = view.revision(proxy.id, proxy.previous_spec_version)
    if deployment is None or before is None or deployment.state.phase != DeploymentPhase.WATCHING:
        return False
    return proxy.spec.name in deployment.state.watched and _files_of(before.spec) != _files_of(proxy.spec)


def _files_of(spec: ServiceSpec) -> set[str]:
    """A small read-only mount of the project's files is a secret, and a label describes any other."""
    container = spec.task_template.container_spec or ContainerSpec()
    ids = {*(each.config_id for each in container.configs), *(each.secret_id for each in container.secrets)}
    return ids | {text for key, text in container.labels.items() if key.startswith(LABEL_PREFIX)}


def _overlay_addresses(task: Task) -> dict[str, str]:
    attachments = (each for each in task.attachments if each.driver == OVERLAY_DRIVER and each.addresses)
    return {each.network_id: each.addresses[0].partition("/")[0] for each in attachments}
