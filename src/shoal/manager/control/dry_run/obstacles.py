"""Checks a whole stack before any of it is written, and decides where its folders are created."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from shoal.core.containers.volume import LOCAL_DRIVER
from shoal.core.data.volumes.changes import new_volumes, volume_conflicts
from shoal.core.data.volumes.folders import Folders, PathSurvey, ServiceFolders
from shoal.core.data.volumes.overlap import overlap_obstacles
from shoal.core.data.volumes.shared.default_protection import DefaultProtection, default_protections
from shoal.core.data.volumes.shared.second_writer_risk import writers_of_other_stacks
from shoal.core.data.volumes.sharing import bound_paths
from shoal.core.data.volumes.writers import second_writers
from shoal.core.deployments.folder_versions import has_other_files
from shoal.core.deployments.repeated_jobs import completed_runs
from shoal.core.deployments.undoing import kind_that_holds_back
from shoal.core.networks.changes import Difference, network_changes
from shoal.core.networks.encryption import with_encryption
from shoal.core.networks.keys import is_encrypted
from shoal.core.networks.kinds import is_overlay
from shoal.core.networks.validate import prepare_network
from shoal.core.placement.nodes import survey
from shoal.core.routes.admission import taken_routes
from shoal.core.schedule.fit import Fit, plan_fit, release_tasks
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.settings.service import DEVICES
from shoal.core.status.hidden_sites import proxy_advice
from shoal.core.tasks.container_config import check_placeholders
from shoal.core.validation.obstacles import (
    missing_devices,
    missing_permissions,
    missing_plugins,
    taken_ports,
    unknown_home,
    wanted_devices,
)
from shoal.core.validation.service import check_replicas, prepare_service
from shoal.errors import ShoalError
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.threads import PLANNING_THREADS
from shoal.manager.control.networks import with_allocation
from shoal.manager.control.node_questions import request_paths, volumes_of
from shoal.manager.control.runnable import check_runnable
from shoal.manager.control.service_plans import check_has_ingress, mode_word
from shoal.manager.lookup import require_cluster
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.model.base import Spec, replace
from shoal.model.containers.volume import Volume
from shoal.model.objects import Network, Node, Service
from shoal.model.relay import PathsFound
from shoal.model.requests import StackCheckRequest
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, caution, hint, obstacle
from shoal.model.volumes.kinds import VolumeKind
from shoal.store.view import View


class StackCheck(Spec):
    """The result."""

    folders: tuple[ServiceFolders, ...]
    obstacles: tuple[Effect, ...]
    warnings: tuple[Effect, ...]
    fits: tuple[Fit, ...]
    # the sources of bind mounts that none of the nodes has that have answered
    missing_paths: tuple[str, ...]
    # the volumes that no node has, and no service mounts so far
    new_volumes: tuple[str, ...] = ()
    # also the waits: the command applies whatever labels it has
    default_leases: tuple[DefaultProtection, ...] = ()
    # the services that have done their work, each with the reason to do it again, if there is one
    completed_runs: dict[str, str] = {}
    # a folder has other files than its services name, so even an unchanged deployment must be recorded
    has_other_files: bool = False
    # the stack's live services that work on a database's files
    databases: tuple[str, ...] = ()


async def check_stack(
    view: View, containers: RemoteContainers, request: StackCheckRequest, near_node_id: str, now_ns: int
) -> StackCheck:
    """Ask the nodes for what the stack needs of them, and judge it. `near_node_id`: the node that was asked."""
    view = view.copy()
    valid, invalid = await PLANNING_THREADS.run(_split_invalid, view, request.services)
    request = replace(request, services=tuple(valid))
    paths = sorted({path for spec in valid for path in bound_paths(spec)} | wanted_devices(valid))
    responses = await request_paths(containers, view.all(Node), paths) if paths or _has_devices(valid) else {}
    if not paths:
        responses = {node.id: PathsFound(paths=()) for node in view.find(Node)} | responses
    volumes = await volumes_of(view, containers, valid)
    check = await PLANNING_THREADS.run(_judge, view, request, responses, near_node_id, now_ns)
    obstacles, warnings = await PLANNING_THREADS.run(_judge_changes, view, request, volumes)
    check = replace(check, new_volumes=await PLANNING_THREADS.run(new_volumes, view, valid, volumes))
    existing = [volume for of_node in volumes.values() for volume in of_node]
    of_plugins = {volume.name for volume in existing if volume.driver != LOCAL_DRIVER}
    protections = await PLANNING_THREADS.run(default_protections, view, valid, request.removed, of_plugins)
    completed = await PLANNING_THREADS.run(completed_runs, view, valid)
    databases = await PLANNING_THREADS.run(_live_databases, view, request)
    check = replace(check, default_leases=tuple(protections), completed_runs=completed, databases=databases)
    return replace(check, obstacles=(*invalid, *obstacles, *check.obstacles), warnings=(*check.warnings, *warnings))


def live_services(view: View, request: StackCheckRequest) -> list[Service]:
    """Return the services that a stack's deployment replaces or removes."""
    names = (*(spec.name for spec in request.services), *request.removed)
    return list(filter(None, map(view.service_named, names)))


def _live_databases(view: View, request: StackCheckRequest) -> tuple[str, ...]:
    servers = (service for service in live_services(view, request) if not is_meant_to_end(service))
    return tuple(each.spec.name for each in servers if kind_that_holds_back(view, each) == VolumeKind.DATABASE)


def _split_invalid(view: View, specs: Sequence[ServiceSpec]) -> tuple[list[ServiceSpec], list[Effect]]:
    valid, invalid = [], []
    for spec in specs:
        try:
            prepared = _check_alone(view, spec)
            valid.append(replace(spec, mode=prepared.mode, endpoint_spec=prepared.endpoint_spec))
        except ShoalError as error:
            invalid.append(obstacle(name=spec.name, text=error.message))
    return valid, invalid


def _judge_changes(
    view: View, request: StackCheckRequest, volumes: Mapping[str, Sequence[Volume]]
) -> tuple[list[Effect], list[Effect]]:
    """Return the obstacles and the warnings about networks, volumes and sites that exist already."""
    obstacles: list[Effect] = []
    warnings = list(proxy_advice(view, request.services))
    for name, difference in _changed_networks(view, request):
        if difference.is_refused:
            obstacles.append(obstacle(name, difference.text, object_kind="network"))
        else:
            warnings.append(hint(difference.text, name, object_kind="network"))
    for conflict in volume_conflicts(view, request.services, volumes):
        if conflict.is_refused:
            obstacles.append(obstacle(conflict.volume, conflict.text, object_kind="volume"))
        else:
            warnings.append(caution(conflict.text, conflict.volume, object_kind="volume"))
    return obstacles, warnings


def _check_alone(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Validate a spec without its networks, secrets and configs, and return it like that. Raises ShoalError."""
    template = spec.task_template
    container = template.container_spec
    if container is not None:
        container = replace(container, secrets=(), configs=())
    alone = replace(spec, networks=(), task_template=replace(template, networks=(), container_spec=container))
    prepared = prepare_service(alone)
    check_placeholders(prepared)
    check_replicas(prepared, view.by_name(Service, spec.name))
    return prepared


def _check_replacement(view: View, spec: ServiceSpec) -> None:
    """Check that the swarm would store a valid spec, in the place of the service with its name. Raises ShoalError."""
    check_same_stack(view, spec)
    if (present := view.by_name(Service, spec.name)) is not None:
        before, after = mode_word(present.spec.mode), mode_word(spec.mode)
        if before != after:
            raise ShoalError(f"the mode can't be changed from {before} to {after}: remove the service first")


def check_same_stack(view: View, spec: ServiceSpec) -> None:
    """Raises ShoalError if a service outside its stack has the name of this one."""
    present = view.by_name(Service, spec.name)
    if present is not None and present.spec.labels.get(NAMESPACE_LABEL) != spec.labels.get(NAMESPACE_LABEL):
        raise ShoalError(
            f"a service named {spec.name} already exists and does not belong to this stack; rename one of them"
        )


def _changed_networks(view: View, request: StackCheckRequest) -> Iterator[tuple[str, Difference]]:
    subnets = {subnet for network in view.find(Network) for subnet in network.subnets}
    for spec in request.networks:
        network = view.by_name(Network, spec.name)
        # the client refuses a network of another stack
        if network is not None and network.spec.labels.get(NAMESPACE_LABEL) == spec.labels.get(NAMESPACE_LABEL):
            wanted = Network(id="", spec=prepare_network(spec))
            wanted = with_encryption(wanted, require_cluster(view)) if is_overlay(wanted) else wanted
            yield from ((spec.name, each) for each in network_changes(network, wanted.spec, subnets))


def _has_devices(specs: list[ServiceSpec]) -> bool:
    return any(DEVICES.is_set(spec.labels) for spec in specs)


def _judge(
    view: View, request: StackCheckRequest, responses: Mapping[str, PathsFound], near_node_id: str, now_ns: int
) -> StackCheck:
    specs = request.services
    infos = survey(view.find(Node), view, now_ns)
    found = {node_id: frozenset(response.paths) for node_id, response in responses.items() if node_id in infos}
    on_own_disk = frozenset(path for node_id in found for path in responses[node_id].on_own_disk)
    paths = PathSurvey(
        found=found,
        creatable=request.folders,
        near_node_id=near_node_id,
        on_own_disk=on_own_disk,
        empty={node_id: responses[node_id].empty for node_id in found},
    )
    folders = Folders(view, specs, paths, infos)
    devices = {node_id: (*each.paths, *each.devices) for node_id, each in responses.items() if each.devices is not None}
    obstacles = [
        *_of_networks(view, request),
        *folders.obstacles,
        *taken_ports(view, specs, request.removed),
        *second_writers(view, specs, request.removed),
        *writers_of_other_stacks(view, specs),
        *overlap_obstacles(view, specs, is_deployed=True),
        *taken_routes(view, specs, request.removed),
        *missing_permissions(view, specs),
    ]
    for spec in specs:
        obstacles += (
            *_of_service(view, spec),
            *unknown_home(view, spec),
            *(tuple(missing_plugins(view, spec)) or _of_tasks(view, spec)),
            *missing_devices(view, spec, devices),
        )
    homed = [replace(spec, labels=spec.labels | folders.services[spec.name].labels) for spec in specs]
    networks = (*view.find(Network), *(Network(id="", spec=spec) for spec in request.networks))
    encrypted = {network.spec.name for network in networks if is_encrypted(network)}
    for name in request.removed:
        if (service := view.by_name(Service, name)) is not None:
            release_tasks(service, infos, view)
    return StackCheck(
        folders=tuple(folders.services.values()),
        obstacles=tuple(obstacles),
        warnings=tuple(folders.advice),
        fits=tuple(plan_fit(homed, infos, view, encrypted)),
        missing_paths=tuple(sorted({path for spec in specs for path in bound_paths(spec)}.difference(*found.values()))),
        has_other_files=has_other_files(view, specs),
    )


def _of_service(view: View, spec: ServiceSpec) -> Iterator[Effect]:
    for topic, check in (("mode", _check_replacement), ("port", check_has_ingress)):
        try:
            check(view, spec)
        except ShoalError as error:
            yield obstacle(name=spec.name, text=error.message, topic=topic)


def _of_tasks(view: View, spec: ServiceSpec) -> Iterator[Effect]:
    stored = view.by_name(Service, spec.name)
    try:
        check_runnable(view, _check_alone(view, spec), stored.spec if stored is not None else None)
    except ShoalError as error:
        yield obstacle(name=spec.name, text=error.message)


def _of_networks(view: View, request: StackCheckRequest) -> Iterator[Effect]:
    for spec in request.networks:
        try:
            if view.by_name(Network, spec.name) is None:
                with_allocation(view, Network(id=spec.name, spec=prepare_network(spec)))
        except ShoalError as error:
            yield obstacle(object_kind="network", name=spec.name, text=error.message)
