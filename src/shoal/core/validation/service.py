"""Validation of a ServiceSpec, and its canonical form for storage.

The order of checks is Docker's: first the conversions in its daemon, then the validation in its manager.
"""

from __future__ import annotations

from shoal.core.containers.names import validate_dns_name
from shoal.core.containers.validate import normalise_container, validate_container, validate_references
from shoal.core.networks.endpoint_options import ignored_options, parse_link_options, refuse_same_interfaces
from shoal.core.services.constraint import check_keys, parse
from shoal.core.services.cron import cron_settings
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.defaults import MAX_REPLICAS, is_replicated
from shoal.core.services.privileges import parse_privileges
from shoal.core.services.scheduled_runs import with_ending_tasks
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import BLUE_GREEN, FAILOVER, HOME, SERVICE, STRATEGY, check_labels, has_shared_folders
from shoal.core.validation.members import quorum_warning, validate_members
from shoal.errors import InvalidArgument, Unimplemented
from shoal.lib.addresses import MAX_PORT
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.specs import (
    EndpointSpec,
    Limit,
    PortConfig,
    ReplicatedJob,
    ReplicatedService,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)

MIN_NANO_CPUS = 1_000_000
MAX_SWAPPINESS = 100
MIN_MEMORY_BYTES = 4 * 1024 * 1024
MAX_COMPLETIONS = 1_000_000
RESTART_CONDITIONS = ("none", "on-failure", "any")
FAILURE_ACTIONS = ("pause", "continue", "rollback")
UPDATE_ORDERS = ("stop-first", "start-first")
PROTOCOLS = ("tcp", "udp", "sctp")
PUBLISH_MODES = ("ingress", "host")
ENDPOINT_MODES = ("vip", "dnsrr")


def prepare_service(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` normalised and validated, ready to be stored, compared and shown.

    Args:
        spec: the client's spec; its name must be final.

    Raises:
        InvalidArgument: Docker's message.
        Unimplemented: an unsupported runtime.
    """
    normal = normalise_service(spec)
    validate_service(normal)
    return normal


def normalise_service(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` in canonical form with the defaults Docker stores. Raises InvalidArgument, Unimplemented."""
    task = _normalise_task(with_ending_tasks(spec).task_template)
    if not task.networks and spec.networks:
        # the field used by API versions before 1.25
        task = replace(task, networks=spec.networks)
    # such a rollback's order stays empty, so that it follows if that of updates changes
    starts_first = spec.update_config is not None and spec.update_config.order == "start-first"
    return replace(
        spec,
        labels=SERVICE.to_store(spec.labels),
        task_template=task,
        networks=(),
        update_config=_normalise_update("update", spec.update_config, "stop-first"),
        rollback_config=_normalise_update("rollback", spec.rollback_config, "" if starts_first else "stop-first"),
        endpoint_spec=_normalise_endpoint(spec.endpoint_spec),
        mode=_normalise_mode(spec.mode),
    )


def _normalise_task(task: TaskSpec) -> TaskSpec:
    runtime = task.runtime or "container"
    if runtime == "plugin":
        raise Unimplemented('service runtime "plugin" is not supported: Shoal runs containers only')
    if runtime == "attachment":
        raise InvalidArgument('service runtime "attachment" cannot be created through this API')
    if runtime != "container":
        raise InvalidArgument("unsupported runtime")
    if task.container_spec is None or task.plugin_spec is not None or task.network_attachment_spec is not None:
        raise InvalidArgument("mismatched Runtime and *Spec fields")
    return replace(
        task,
        runtime=runtime,
        container_spec=normalise_container(task.container_spec),
        restart_policy=_normalise_restart(task.restart_policy),
        resources=_normalise_resources(task.resources),
    )


def _normalise_resources(resources: ResourceRequirements | None) -> ResourceRequirements | None:
    if resources is None or resources.limits is None or resources.limits.pids >= 0:
        return resources
    # -1 and 0 both mean no limit, and stored specs have 0
    return replace(resources, limits=replace(resources.limits, pids=0))


def _normalise_restart(policy: RestartPolicy | None) -> RestartPolicy | None:
    if policy is None:
        return None
    condition = policy.condition or "any"
    if condition not in RESTART_CONDITIONS:
        raise InvalidArgument(f'invalid RestartCondition: "{policy.condition}" (--restart-condition)')
    return replace(policy, condition=condition, max_attempts=policy.max_attempts or 0)


def _normalise_update(word: str, config: UpdateConfig | None, default_order: str) -> UpdateConfig | None:
    if config is None:
        return None
    action = config.failure_action or "pause"
    if action not in FAILURE_ACTIONS:
        raise InvalidArgument(f"unrecognized update failure action {config.failure_action} (--{word}-failure-action)")
    order = config.order or default_order
    if order and order not in UPDATE_ORDERS:
        raise InvalidArgument(f"unrecognized update order {config.order} (--{word}-order)")
    return replace(config, failure_action=action, order=order)


def _normalise_endpoint(endpoint: EndpointSpec | None) -> EndpointSpec | None:
    if endpoint is None:
        return None
    mode = (endpoint.mode or "vip").lower()
    if mode not in ENDPOINT_MODES:
        raise InvalidArgument(f'invalid resolution mode: "{endpoint.mode}": use vip or dnsrr')
    return replace(endpoint, mode=mode, ports=tuple(_normalise_port(port) for port in endpoint.ports))


def _normalise_port(port: PortConfig) -> PortConfig:
    protocol = (port.protocol or "tcp").lower()
    if protocol not in PROTOCOLS:
        raise InvalidArgument(f'invalid protocol of a published port: "{port.protocol}": use tcp, udp or sctp')
    mode = (port.publish_mode or "ingress").lower()
    if mode not in PUBLISH_MODES:
        raise InvalidArgument(f'invalid publish mode of a port: "{port.publish_mode}": use ingress or host')
    for word, number in (("target", port.target_port), ("published", port.published_port)):
        if number > MAX_PORT:
            raise InvalidArgument(f"invalid {word} port {number}: ports go from 1 to {MAX_PORT}")
    return replace(port, protocol=protocol, publish_mode=mode)


def _normalise_mode(mode: ServiceMode) -> ServiceMode:
    named = [each for each in (mode.replicated, mode.global_, mode.replicated_job, mode.global_job) if each is not None]
    if len(named) > 1:
        raise InvalidArgument("must specify only one service mode")
    if not named:
        return ServiceMode(replicated=ReplicatedService(replicas=1))
    if mode.replicated is not None and mode.replicated.replicas is None:
        return ServiceMode(replicated=ReplicatedService(replicas=1))
    if mode.replicated_job is not None:
        job = mode.replicated_job
        at_once = 1 if job.max_concurrent is None else job.max_concurrent
        total = at_once if job.total_completions is None else job.total_completions
        return ServiceMode(replicated_job=ReplicatedJob(max_concurrent=at_once, total_completions=total))
    return mode


def validate_service(spec: ServiceSpec) -> None:
    """Validate a normalised spec. Raises InvalidArgument with Docker's message."""
    validate_dns_name(spec.name)
    check_labels(spec.labels)
    if STRATEGY.of(spec.labels) == BLUE_GREEN:
        _validate_blue_green(spec)
    if FAILOVER.of(spec.labels) and (not is_replicated(spec) or may_overlap(spec)):
        raise InvalidArgument(
            f"service label {FAILOVER} is for replicated services that run one task of a slot at a time: "
            "use that mode with the order stop-first, or remove the label"
        )
    cron_settings(spec.labels)
    parse_privileges(spec.labels)
    _validate_task(spec.task_template)
    _validate_mode(spec)
    _validate_update("update", spec.update_config)
    _validate_update("rollback", spec.rollback_config)
    _validate_endpoint(spec.endpoint_spec)
    validate_members(spec)


def _validate_blue_green(spec: ServiceSpec) -> None:
    """Reject what can't be switched atomically: ports published directly by tasks, and jobs, which have no updates."""
    if spec.mode.replicated_job is not None or spec.mode.global_job is not None:
        raise STRATEGY.refusal(f"jobs have no updates that could be {BLUE_GREEN}; remove it")
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    if any(port.publish_mode == "host" for port in ports):
        raise STRATEGY.refusal(
            f"a port published with mode=host leads to its task immediately, not when all "
            f"traffic is switched: publish it with mode=ingress, or use {STRATEGY}=rolling"
        )


def _validate_task(task: TaskSpec) -> None:
    if task.resources is not None:
        _validate_resources("limit", task.resources.limits)
        _validate_resources("reserve", task.resources.reservations)
        _validate_swap(task.resources)
    policy = task.restart_policy
    if policy is not None:
        if policy.delay is not None and policy.delay < 0:
            raise InvalidArgument("TaskSpec: restart-delay cannot be negative (--restart-delay)")
        if policy.window is not None and policy.window < 0:
            raise InvalidArgument("TaskSpec: restart-window cannot be negative (--restart-window)")
    if task.placement is not None:
        check_keys(parse(task.placement.constraints))
    refuse_same_interfaces(
        parse_link_options(each.driver_opts, f"--network {each.target}: driver-opt") for each in task.networks
    )
    container = task.container_spec
    assert container is not None, "a normalised spec has one"
    validate_references(container)
    validate_container(container)


def _validate_swap(resources: ResourceRequirements) -> None:
    if resources.swap_bytes is not None:
        if resources.limits is None or not resources.limits.memory_bytes:
            raise InvalidArgument("memory swap provided, but no memory-limit was set (--memory-swap, --limit-memory)")
        if resources.swap_bytes < -1:
            raise InvalidArgument("invalid memory swap limit: use a number of bytes, or -1 for no limit")
    if resources.memory_swappiness is not None and not -1 <= resources.memory_swappiness <= MAX_SWAPPINESS:
        raise InvalidArgument(f"invalid memory swappiness: use a number from 0 to {MAX_SWAPPINESS}, or -1 for none")


def _validate_resources(word: str, resources: Limit | Resources | None) -> None:
    if resources is None:
        return
    if resources.nano_cpus != 0 and resources.nano_cpus < MIN_NANO_CPUS:
        raise InvalidArgument(
            f"invalid cpu value {_shortest(resources.nano_cpus / 1e9)}: Must be at least 0.001 (--{word}-cpu)"
        )
    if resources.memory_bytes != 0 and resources.memory_bytes < MIN_MEMORY_BYTES:
        raise InvalidArgument(f"invalid memory value {resources.memory_bytes}: Must be at least 4MiB (--{word}-memory)")


def _shortest(number: float) -> str:
    """Format a number like Go's %g does for numbers of this size."""
    return repr(number).removesuffix(".0")


def warnings_of(spec: ServiceSpec) -> list[str]:
    """Return warnings for the author of a spec about settings that have no effect here, or put data at risk."""
    ignored = [
        text
        for each in spec.task_template.networks
        for text in ignored_options(each.driver_opts, f"--network {each.target}: driver-opt")
    ]
    if HOME.is_set(spec.labels) and not keeps_data(spec):
        ignored.append(
            f"service label {HOME} has no effect on a global service, "
            "or one without a local volume or bind mount; use a constraint"
        )
    if has_shared_folders(spec.labels) and keeps_data(spec):
        ignored.append(
            f"service label {FAILOVER} is for shared storage: a task still waits for the node that has its local volume"
        )
    container = spec.task_template.container_spec
    ignored += (
        f"the container label {label} has no effect: settings belong under deploy.labels, or after --label"
        for label in sorted(container.labels if container is not None else ())
        if label not in spec.labels and SERVICE.find(label) is not None
    )
    return [*ignored, *filter(None, [quorum_warning(spec)])]


def check_replicas(spec: ServiceSpec, stored: Service | None) -> None:
    """Raise InvalidArgument for too many tasks at once. A stored service that has more can still be changed."""
    field, count = _tasks_at_once(spec.mode)
    if count > max(MAX_REPLICAS, _tasks_at_once(stored.spec.mode)[1] if stored is not None else 0):
        raise InvalidArgument(
            f"invalid number of replicas: a service has at most {MAX_REPLICAS}; lower {field}, or use several services"
        )


def _tasks_at_once(mode: ServiceMode) -> tuple[str, int]:
    if (job := mode.replicated_job) is not None:
        return "--max-concurrent", min(job.max_concurrent or 0, job.total_completions or 0)
    return "--replicas", (mode.replicated.replicas or 0) if mode.replicated is not None else 0


def _validate_mode(spec: ServiceSpec) -> None:
    mode = spec.mode
    if mode.replicated_job is not None and (mode.replicated_job.total_completions or 0) > MAX_COMPLETIONS:
        raise InvalidArgument(f"invalid number of replicas: a job has at most {MAX_COMPLETIONS}; lower --replicas")
    if (mode.replicated_job is not None or mode.global_job is not None) and spec.update_config is not None:
        raise InvalidArgument(
            "Jobs may not have an update config: omit the --update-… flags, or update_config in a stack file"
        )


def _validate_update(word: str, config: UpdateConfig | None) -> None:
    if config is None:
        return
    if config.delay < 0:
        raise InvalidArgument(f"TaskSpec: {word}-delay cannot be negative (--{word}-delay)")
    if config.monitor < 0:
        raise InvalidArgument(f"TaskSpec: {word}-monitor cannot be negative (--{word}-monitor)")
    if not 0 <= config.max_failure_ratio <= 1:
        raise InvalidArgument(
            f"TaskSpec: {word}-maxfailureratio cannot be less than 0 or bigger than 1 (--{word}-max-failure-ratio)"
        )


def _validate_endpoint(endpoint: EndpointSpec | None) -> None:
    if endpoint is None:
        return
    seen: set[tuple[str, str, int]] = set()
    for port in endpoint.ports:
        if endpoint.mode == "dnsrr" and port.publish_mode == "ingress":
            raise InvalidArgument(
                "EndpointSpec: port published with ingress mode can't be used with dnsrr mode "
                "(--publish, --endpoint-mode)"
            )
        key = (port.publish_mode, port.protocol, port.published_port)
        if port.published_port and key in seen:
            raise InvalidArgument("EndpointSpec: duplicate published ports provided (--publish)")
        seen.add(key)
