"""The one-off task of `shoal service run`. It is a service of its own, so releases and load balancers ignore it.

For example, `shoal service run web rake db:seed` creates `web-run-1a2b3c`. That has the image, variables, secrets and
networks of `web`, but no ports, aliases, health check or restarts. It gets the volumes of `web`, and runs on their
node. Unless a volume just holds files, the task can only read it.
"""

from __future__ import annotations

import re

from shoal.core.data.copies.damage import damage_obstacle
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.first_decision import labelled_home
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.kinds import VolumeKinds
from shoal.core.data.volumes.moves.groups import holders
from shoal.core.images.pins import images_that_ran, with_pins
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import (
    expanded_source,
    is_of_node,
    may_hold_data,
    mounted_data,
    planned_slots,
    runs_once,
    sources_of,
)
from shoal.core.services.kinds import kind_of
from shoal.core.services.shared_storage import is_shared_volume
from shoal.core.services.stack import stack_label
from shoal.core.services.stateful import is_sole_writer_elsewhere
from shoal.core.settings import service as settings
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.container import ATTACHED_LABEL, ONE_OFF_SERVICE_LABEL
from shoal.model.containers.project_files import (
    LABEL_PREFIX,
    sent_files,
)
from shoal.model.containers.spec import ContainerSpec, HealthConfig, Mount
from shoal.model.objects import Service, Task, node_name
from shoal.model.requests import RunRequest
from shoal.model.specs import EndpointSpec, NetworkAttachmentConfig, Placement, Resources, RestartPolicy, ServiceSpec
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.states import TaskState
from shoal.model.volumes.kinds import VolumeKind

# so that `shoal status` and notifications report a failure that nobody has watched
FAILURE_KEPT_NS = 24 * 3600 * SECOND_NS
_HOST_ACCESS = (settings.PRIVILEGED, settings.DEVICES, settings.SHM_SIZE, settings.PID_MODE, settings.IPC_MODE)


def one_off_spec(view: SwarmView, service: Service, request: RunRequest, suffix: str) -> tuple[ServiceSpec, list[str]]:
    """Return the spec of a one-off task, and warnings. Raises Conflict if the node with its data is unavailable."""
    spec = with_pins(service.spec, images_that_ran(service.spec, view.tasks_of_service(service.id), view.revision_of))
    return _one_off(view, replace(service, spec=spec), request, suffix, _node_with_data(view, service))


def origin_in_stack(view: SwarmView, stack: str, spec: ServiceSpec, one_off_id: str) -> Service:
    """Return the service through which a one-off task belongs to a stack: that of its name, or else any.

    Before the first deployment there is none, and the task stands in for it. Raises NotFound.
    """
    services = [service for service in view.services() if stack_label(service.spec) == stack]
    if services:
        return min(services, key=lambda service: (service.spec.name != spec.name, service.spec.name))
    if stack_label(spec) != stack:
        raise NotFound(f"nothing found in stack: {stack}")
    return Service(id=one_off_id, spec=spec)


def next_release_spec(
    view: SwarmView, origin: Service, spec: ServiceSpec, request: RunRequest, suffix: str
) -> tuple[ServiceSpec, list[str]]:
    """Like `one_off_spec`, for a `spec` that is not deployed yet. Also raises InvalidArgument."""
    container = spec.task_template.container_spec or ContainerSpec()
    has_release = view.service(origin.id) is not None
    is_deployed = has_release and origin.spec.name == spec.name
    if not request.args and request.entrypoint is None:
        if is_deployed and (not runs_once(spec) or kind_of(origin) == ServiceKind.SERVER):
            raise InvalidArgument(f"name the command to run: without one, {spec.name} would run twice on the same data")
        request = replace(request, args=container.args)
    node_id = _node_for_next_release(view, origin, spec, is_deployed=is_deployed)
    one_off, warnings = _one_off(view, replace(origin, spec=spec), request, suffix, node_id)
    if not has_release:
        one_off = _before_first_release(one_off, spec)
    return one_off, warnings


def _node_for_next_release(view: SwarmView, origin: Service, spec: ServiceSpec, *, is_deployed: bool) -> str:
    """Return the node on which the release will find its data, going by the best evidence; empty if there is none."""
    node_ids = []
    has_data = bool(sources_of(origin.spec, origin.id, 1)) or is_sole_writer_elsewhere(origin.spec)
    if is_deployed and has_data:
        node_ids.append(_node_with_data(view, origin))
    for name in mounted_data(spec, origin.id, 1):
        node_ids += [node.id for node in holders(view, name)]
    home = labelled_home(spec, view)
    if home is not None:
        node_ids.append(home.id)
    of_stack = Companions(view, Homes(view)).data_nodes(stack_label(origin.spec))
    node_ids += [node_id for node_id in of_stack if may_run_on(spec, view.node(node_id))]
    return next(filter(None, node_ids), "")


def _before_first_release(one_off: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Let the task name its stack itself, and fill the folders that no release has yet."""
    template = one_off.task_template
    container, wanted = template.container_spec or ContainerSpec(), spec.task_template.container_spec or ContainerSpec()
    files = {key: text for key, text in wanted.labels.items() if key.startswith(LABEL_PREFIX)}
    container = replace(container, labels={**container.labels, **files, NAMESPACE_LABEL: stack_label(spec)})
    return replace(one_off, task_template=replace(template, container_spec=container))


def _one_off(
    view: SwarmView, service: Service, request: RunRequest, suffix: str, data_node_id: str
) -> tuple[ServiceSpec, list[str]]:
    spec = service.spec
    template, slot = spec.task_template, planned_slots(service)[0]
    container = template.container_spec or ContainerSpec()
    kinds, mounts, warnings = VolumeKinds(view, [spec]), list[Mount](), []
    for mount in container.mounts:
        source = expanded_source(mount.source, spec, service.id, slot)
        is_guarded = may_hold_data(mount) and not request.with_volumes and kinds.of(source).kind != VolumeKind.FILES
        mounts.append(replace(mount, source=source, read_only=mount.read_only or is_guarded))
        if is_guarded:
            warnings.append(
                f"{mount.target} is read-only, because {spec.name} writes to it; --with-volumes allows writing"
            )
    placement = template.placement or Placement()
    template = replace(
        template,
        container_spec=replace(_container(service, container, request), mounts=tuple(mounts)),
        restart_policy=RestartPolicy(condition="none"),
        placement=replace(
            placement, constraints=(*placement.constraints, *_constraints(view, service, mounts, data_node_id))
        ),
        networks=tuple(NetworkAttachmentConfig(target=network.target) for network in template.networks),
        # beside a service that has reserved most of its node, it could never start
        resources=template.resources and replace(template.resources, reservations=_only_devices(spec)),
    )
    labels = {setting.label: setting.text(spec.labels) for setting in _HOST_ACCESS if setting.is_set(spec.labels)}
    labels |= {settings.ONE_OFF.label: "detached" if request.detach else "attached", settings.SHARED_DATA.label: "true"}
    labels[settings.BACKUP_SKIP.label] = "all"
    name = f"{spec.name[:50]}-run-{suffix[:6]}"
    warnings += filter(None, [damage_obstacle(view, [mount.source for mount in mounts], data_node_id)])
    return ServiceSpec(
        name=name, labels=labels, task_template=template, endpoint_spec=EndpointSpec(mode="dnsrr")
    ), warnings


def _only_devices(spec: ServiceSpec) -> Resources | None:
    reserved = spec.task_template.resources.reservations if spec.task_template.resources else None
    return reserved and Resources(generic_resources=reserved.generic_resources)


def _container(service: Service, container: ContainerSpec, request: RunRequest) -> ContainerSpec:
    def as_in_service(found: re.Match[str]) -> str:
        return expanded_source(found[0], service.spec, service.id, 1)

    own = (re.sub(r"\{\{[^{}]*\.Service\b[^{}]*\}\}", as_in_service, line) for line in container.env)
    # a writable mount is shared with the running release, so only that release may write its files
    keys = (LABEL_PREFIX + target for target, sent in sent_files(container.labels).items() if sent.is_mounted)
    labels = {key: container.labels[key] for key in keys}
    labels[ONE_OFF_SERVICE_LABEL] = service.id
    if not request.detach:
        labels[ATTACHED_LABEL] = "true"
    # the request's variables replace those of the service
    lines_by_name = {line.partition("=")[0]: line for line in (*own, *request.env)}
    return replace(
        container,
        command=container.command if request.entrypoint is None else (request.entrypoint,),
        args=request.args,
        env=tuple(lines_by_name.values()),
        user=request.user or container.user,
        dir=request.dir or container.dir,
        tty=request.tty,
        open_stdin=request.open_stdin,
        # other tasks resolve the host name, and proxies find containers by their labels
        hostname="",
        labels=labels,
        healthcheck=HealthConfig(test=("NONE",)),
    )


def _constraints(view: SwarmView, service: Service, mounts: list[Mount], node_id: str) -> list[str]:
    # a provider's disk is attached to one host at a time, and another host would take it from the service
    is_attached = any(map(is_shared_volume, mounts)) and is_sole_writer_elsewhere(service.spec)
    if not (is_attached or any(map(is_of_node, mounts))) or not node_id:
        return []
    node = view.node(node_id)
    if node is None or is_down(node):
        raise Conflict(
            f"the data of {service.spec.name} is on node {node_name(node, node_id)}, which is down: start it first"
        )
    return [f"node.id=={node_id}"]


def _node_with_data(view: SwarmView, service: Service) -> str:
    slot = planned_slots(service)[0]
    task = Task(id="", service_id=service.id, spec_version=service.spec_version, slot=slot)
    sources = sources_of(service.spec, service.id, slot)
    if sources and (home := Homes(view).of_task(task, service, sources)):
        return home.node_ids[0]
    running = (other for other in view.tasks_of_service(service.id) if other.status.state == TaskState.RUNNING)
    return next((other.node_id for other in running if other.is_wanted), "")


def detached_end_ns(view: SwarmView, service: Service) -> int | None:
    """Return when a detached one-off task is to be removed; None while it runs."""
    for task in view.tasks_of_service(service.id):
        if task.status.state.is_terminal:
            return 0 if task.status.state == TaskState.COMPLETE else task.meta.updated_at_ns + FAILURE_KEPT_NS
    return None
