"""Derives the container for a task: name, labels, placeholders, limits."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from shoal.core.containers.names import check_hostname
from shoal.core.containers.oom_score import OWN_DATA_SCORE, SHARED_DATA_SCORE, STATELESS_SCORE, data_mounts
from shoal.core.services.data_sources import is_of_slot
from shoal.core.services.defaults import is_job, is_replicated, replicas_of
from shoal.core.services.kept_mounts import mount_as_written
from shoal.core.services.label_proxies import replica_labels
from shoal.core.services.placeholders import Context, expand, expand_name
from shoal.core.services.privileges import parse_privileges
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import FAILOVER, PRIMARY, QUORUM, STATEFUL
from shoal.core.tasks.payload_files import Payloads, container_files
from shoal.errors import InvalidArgument
from shoal.language.device_names import is_device_name
from shoal.model.base import replace
from shoal.model.containers.container import (
    NO_ENTRYPOINT,
    SERVICE_NAME_LABEL,
    TASK_ID_LABEL,
    ContainerConfig,
    MoreLimits,
)
from shoal.model.containers.project_files import (
    IMAGE_PATH,
    sent_files,
)
from shoal.model.containers.spec import ContainerSpec, Driver, ImageOptions, Mount
from shoal.model.objects import NodeDescription, Revision, Task
from shoal.model.specs import Limit, ResourceRequirements, ServiceSpec, TaskSpec

NODE_ID_LABEL = "com.docker.swarm.node.id"
SERVICE_ID_LABEL = "com.docker.swarm.service.id"
TASK_NAME_LABEL = "com.docker.swarm.task.name"
TASK_LABEL = "com.docker.swarm.task"


def task_name(service_name: str, task: Task) -> str:
    """Return a task's full name, which is also its container's: `web.1.ID`, or `web.NODE.ID` for global services."""
    return f"{service_name}.{task.slot or task.node_id}.{task.id}"


def host_name(task: Task, revision: Revision, description: NodeDescription) -> str:
    """Return the host name that a task's revision gives it on its node; empty if it gives none, or an invalid one."""
    spec = revision.spec.task_template.container_spec
    if spec is None or not spec.hostname:
        return ""
    try:
        context = _context(task, revision, task.node_id, description)
        return expand_name(spec.hostname, context, "--hostname")
    except InvalidArgument:
        # its node rejects the task, and reports why
        return ""


def container_config(
    task: Task,
    revision: Revision,
    node_id: str,
    description: NodeDescription,
    image_id: str = "",
    payloads: Payloads | None = None,
) -> ContainerConfig:
    """Return the configuration of a task's container, without its network.

    Raises:
        InvalidArgument: an unknown placeholder.
        NotFound: a secret or config that the node doesn't have.
        Unimplemented: a setting that this version doesn't support for containers.
    """
    spec = revision.spec.task_template.container_spec
    if spec is None:
        raise InvalidArgument("the task has no ContainerSpec: only containers are supported")
    return _config(task, revision.spec, spec, _context(task, revision, node_id, description), image_id, payloads)


def trial_config(service: ServiceSpec, payloads: Payloads) -> ContainerConfig:
    """Return the configuration of a made-up task of a valid service. Raises InvalidArgument."""
    spec = service.task_template.container_spec
    assert spec is not None, "a validated spec has one"
    return _config(Task(id="id", service_id="id", spec_version=1), service, spec, _trial_context(service), "", payloads)


def _config(
    task: Task, service: ServiceSpec, spec: ContainerSpec, context: Context, image_id: str, payloads: Payloads | None
) -> ContainerConfig:
    privileges = spec.privileges
    seccomp = privileges.seccomp if privileges else None
    app_armor = privileges.app_armor if privileges else None
    config = ContainerConfig(
        name=context.task_name,
        image=spec.image,
        image_id=image_id,
        entrypoint=() if spec.command == NO_ENTRYPOINT else spec.command or None,
        command=spec.args or None,
        env=_variables(task, spec, context),
        named_devices=_reserved_devices(task),
        working_dir=spec.dir,
        user=spec.user,
        groups=spec.groups,
        hostname=expand(spec.hostname, context, "--hostname") or task.hostname,
        labels=_container_labels(task, service, spec, context),
        mounts=(
            *(_expand_mount(mount, context) for mount in _mounts_of(service, spec, task.slot)),
            *_mounted_files(spec),
        ),
        files=container_files(spec, payloads or Payloads(), context),
        tty=spec.tty,
        open_stdin=spec.open_stdin,
        init=bool(spec.init),
        requested_init=spec.init,
        read_only=spec.read_only,
        stop_signal=spec.stop_signal,
        stop_timeout_seconds=None if spec.stop_grace_period is None else spec.stop_grace_period / 1e9,
        signals_programs=task.follows_compose,
        capability_add=spec.capability_add,
        capability_drop=spec.capability_drop,
        seccomp_mode=seccomp.mode if seccomp else "",
        apparmor_profile="unconfined" if app_armor and app_armor.mode == "disabled" else "",
        seccomp_profile=seccomp.profile if seccomp else "",
        no_new_privileges=True if privileges and privileges.no_new_privileges else None,
        sysctls=spec.sysctls,
        ulimits=spec.ulimits,
        oom_score_adj=spec.oom_score_adj,
        default_oom_score=_default_oom_score(service, spec),
        healthcheck=spec.healthcheck,
        owns_new_folders=task.follows_compose,
        hosts=spec.hosts,
        dns_nameservers=spec.dns_config.nameservers if spec.dns_config else (),
        dns_search=spec.dns_config.search if spec.dns_config else (),
        dns_options=spec.dns_config.options if spec.dns_config else (),
    )
    return _with_limits_and_log(_with_privileges(config, service), service.task_template)


def _mounts_of(service: ServiceSpec, spec: ContainerSpec, slot: int) -> Iterator[Mount]:
    for mount in spec.mounts:
        if is_of_slot(mount, service, slot):
            yield replace(mount, kept=None)
        elif (written := mount_as_written(mount)) is not None:
            yield written


def _mounted_files(spec: ContainerSpec) -> Iterator[Mount]:
    for target, files in sent_files(spec.labels).items():
        if files.is_mounted:
            options = ImageOptions(subpath=IMAGE_PATH)
            yield Mount(type="image", source=files.image, target=target, read_only=True, image_options=options)


def _default_oom_score(service: ServiceSpec, spec: ContainerSpec) -> int | None:
    """Return a task's score; None if that depends on whether it or its image has a volume."""
    labels, mounts = service.labels, data_mounts(spec.mounts)
    if (is_stateful := STATEFUL.of(labels)) is not None:
        return OWN_DATA_SCORE if is_stateful else STATELESS_SCORE
    if QUORUM.of(labels) or FAILOVER.of(labels) or PRIMARY.is_set(labels):
        return OWN_DATA_SCORE
    is_per_slot = any("{{" in mount.source for mount in mounts)
    is_shared = is_replicated(service) and replicas_of(service) > 1 and not is_per_slot
    if is_shared or is_job(service) or has_scheduled_runs(service):
        return SHARED_DATA_SCORE if mounts else STATELESS_SCORE
    return None


def logged_config(task: Task, revision: Revision, description: NodeDescription) -> ContainerConfig:
    """Return what log drivers can add to the lines of a task: the labels and variables of its container."""
    template = revision.spec.task_template
    spec, context = template.container_spec or ContainerSpec(), _context(task, revision, task.node_id, description)
    config = ContainerConfig(
        name=context.task_name,
        image=spec.image,
        env=_variables(task, spec, context),
        labels=_container_labels(task, revision.spec, spec, context),
    )
    return _with_limits_and_log(config, template)


def task_volumes(task: Task, revision: Revision, description: NodeDescription) -> Iterator[str]:
    """Yield the names of a task's named volumes."""
    context = _context(task, revision, task.node_id, description)
    for mount in (revision.spec.task_template.container_spec or ContainerSpec()).mounts:
        # a task whose template fails has never had the volume
        with contextlib.suppress(InvalidArgument):
            if mount.type == "volume" and mount.source:
                yield expand(mount.source, context, "--mount")


def _container_labels(task: Task, service: ServiceSpec, spec: ContainerSpec, context: Context) -> dict[str, str]:
    return (replica_labels(service) if task.follows_compose else {}) | spec.labels | _labels(context)


def _variables(task: Task, spec: ContainerSpec, context: Context) -> tuple[str, ...]:
    return (*(expand(line, context, "--env") for line in spec.env), *_resource_lines(task), *task.variables)


def _with_privileges(config: ContainerConfig, spec: ServiceSpec) -> ContainerConfig:
    requested = parse_privileges(spec.labels)
    return replace(
        config,
        privileged=requested.privileged,
        devices=requested.devices,
        named_devices=(*config.named_devices, *requested.named_devices),
        shm_bytes=requested.shm_bytes,
        host_namespaces=requested.host_namespaces,
    )


def _reserved_devices(task: Task) -> tuple[str, ...]:
    """Return the devices among a task's generic resources: those named like `nvidia.com/gpu=0`."""
    named = (resource.named_resource_spec or {} for resource in task.generic_resources)
    names = (f"{each.get('Kind', '')}={each.get('Value', '')}" for each in named)
    return tuple(name for name in names if "/" in name and is_device_name(name))


def _resource_lines(task: Task) -> Iterator[str]:
    """Yield environment variables that describe a task's generic resources, by name or by number."""
    values: dict[str, list[str]] = {}
    for resource in task.generic_resources:
        given = resource.named_resource_spec or resource.discrete_resource_spec or {}
        values.setdefault(str(given.get("Kind", "")), []).append(str(given.get("Value", "")))
    for kind, names in values.items():
        yield f"DOCKER_RESOURCE_{kind.upper().replace('-', '_')}={','.join(names)}"


def _with_limits_and_log(config: ContainerConfig, template: TaskSpec) -> ContainerConfig:
    limits = (template.resources.limits if template.resources else None) or Limit()
    log_driver = template.log_driver or Driver()
    return replace(
        config,
        more_limits=_swap_limits(template.resources, limits.memory_bytes),
        nano_cpus=limits.nano_cpus,
        memory_bytes=limits.memory_bytes,
        pids_limit=limits.pids,
        log_driver=log_driver.name,
        log_options=log_driver.options,
    )


def _swap_limits(resources: ResourceRequirements | None, memory_bytes: int) -> MoreLimits:
    if resources is None:
        return MoreLimits()
    swap, swappiness = resources.swap_bytes, resources.memory_swappiness
    return MoreLimits(
        memory_swap_bytes=0 if swap is None else -1 if swap == -1 else memory_bytes + swap,
        memory_swappiness=None if swappiness == -1 else swappiness,
    )


def _trial_context(spec: ServiceSpec) -> Context:
    return Context(
        service_id="id", service_name=spec.name, service_labels=spec.labels, node_id="id", node_hostname="host",
        node_architecture="x86_64", node_os="linux", task_id="id", task_name="name", task_slot="1", is_trial=True,
    )  # fmt: skip


def check_placeholders(spec: ServiceSpec) -> None:
    """Reject placeholders that can't be expanded, before any task is created. Raises InvalidArgument."""
    container = spec.task_template.container_spec
    assert container is not None, "a validated spec has one"
    context = _trial_context(spec)
    sent_files(container.labels)
    for line in container.env:
        expand(line, context, "--env")
    check_hostname("--hostname", expand_name(container.hostname, context, "--hostname"))
    for mount in container.mounts:
        expand_name(mount.source, context, "--mount source")
        _expand_mount(mount, context)


def _context(task: Task, revision: Revision, node_id: str, description: NodeDescription) -> Context:
    return Context(
        service_id=task.service_id,
        service_name=revision.spec.name,
        service_labels=revision.spec.labels,
        node_id=node_id,
        node_hostname=description.hostname,
        node_architecture=description.platform.architecture,
        node_os=description.platform.os,
        task_id=task.id,
        task_name=task_name(revision.spec.name, task),
        task_slot=str(task.slot) if task.slot else node_id,
    )


def _labels(context: Context) -> dict[str, str]:
    return {
        TASK_LABEL: "",
        TASK_ID_LABEL: context.task_id,
        TASK_NAME_LABEL: context.task_name,
        NODE_ID_LABEL: context.node_id,
        SERVICE_ID_LABEL: context.service_id,
        SERVICE_NAME_LABEL: context.service_name,
    }


def _expand_mount(mount: Mount, context: Context) -> Mount:
    options = mount.volume_options
    if options is not None:
        driver = options.driver_config
        if driver is not None:
            options_of_driver = _expand_values(driver.options, context, "--mount volume-opt")
            driver = replace(driver, options=options_of_driver)
        labels = _expand_values(options.labels, context, "--mount volume-label")
        options = replace(options, labels=labels, driver_config=driver)
    return replace(
        mount,
        source=expand(mount.source, context, "--mount source"),
        target=expand(mount.target, context, "--mount target"),
        volume_options=options,
    )


def _expand_values(values: dict[str, str], context: Context, field: str) -> dict[str, str]:
    return {key: expand(value, context, f"{field}.{key}") for key, value in values.items()}
