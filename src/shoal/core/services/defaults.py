"""Defaults for everything a service spec may leave out."""

from __future__ import annotations

from shoal.core.settings.service import AUTOSCALE
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Cluster, Service
from shoal.model.rollouts import UpdateDefaults
from shoal.model.specs import ServiceSpec, TaskSpec, UpdateConfig

RESTART_DELAY_NS = 5 * SECOND_NS
UPDATE_MONITOR_NS = 5 * SECOND_NS
STOP_GRACE_SECONDS = 10.0
TASK_HISTORY_LIMIT = 5
HEARTBEAT_PERIOD_NS = 5 * SECOND_NS

DEFAULT_UPDATE_CONFIG = UpdateConfig(
    parallelism=1, failure_action="pause", monitor=UPDATE_MONITOR_NS, order="stop-first"
)
# Docker has no limit, but a typing error must not fill the managers' memory
MAX_REPLICAS = 50_000


class Restart(Struct):
    """A restart policy with all defaults filled in. 0 attempts or no window means no limit."""

    condition: str
    delay_ns: int
    max_attempts: int
    window_ns: int


def restart_policy(spec: TaskSpec) -> Restart:
    """Return the restart policy of a task template."""
    policy = spec.restart_policy
    if policy is None:
        return Restart(condition="any", delay_ns=RESTART_DELAY_NS, max_attempts=0, window_ns=0)
    return Restart(
        condition=policy.condition or "any",
        delay_ns=RESTART_DELAY_NS if policy.delay is None else policy.delay,
        max_attempts=policy.max_attempts or 0,
        window_ns=policy.window or 0,
    )


def update_config(spec: ServiceSpec, rollback: bool, defaults: UpdateDefaults = UpdateDefaults.DOCKER) -> UpdateConfig:
    """Return the settings of an update or rollback. In an explicit config, a parallelism of 0 means all at once.

    A rollback without an order of its own has that of updates.
    """
    config = spec.rollback_config if rollback else spec.update_config
    order_of_updates = spec.update_config.order if spec.update_config is not None else ""
    order = order_of_updates or defaults.value or "stop-first"
    failure_action = "rollback" if defaults and not rollback else "pause"
    if config is None:
        return replace(DEFAULT_UPDATE_CONFIG, order=order, failure_action=failure_action)
    return replace(
        config,
        failure_action=config.failure_action or failure_action,
        monitor=config.monitor or UPDATE_MONITOR_NS,
        order=config.order or order,
    )


def replicas_of(spec: ServiceSpec) -> int:
    """Return the desired number of replicas of a replicated service."""
    replicated = spec.mode.replicated
    return 1 if replicated is None or replicated.replicas is None else replicated.replicas


def wanted_replicas(service: Service) -> int:
    """Return the number of slots of a replicated service: what the swarm has chosen, or else what its spec says."""
    if service.scaling is not None and AUTOSCALE.is_set(service.spec.labels):
        return service.scaling.replicas
    return replicas_of(service.spec)


def is_asleep(service: Service) -> bool:
    """Whether a service has no tasks until a request wakes it."""
    return AUTOSCALE.is_set(service.spec.labels) and not wanted_replicas(service)


def is_replicated(spec: ServiceSpec) -> bool:
    """Whether a service is replicated, which is also the default."""
    mode = spec.mode
    return mode.replicated is not None or (mode.global_ is None and not is_job(spec))


def is_job(spec: ServiceSpec) -> bool:
    """Whether a service is a job, whose tasks run to completion."""
    return spec.mode.replicated_job is not None or spec.mode.global_job is not None


def task_history_limit(cluster: Cluster | None) -> int:
    """Return how many tasks to keep per slot; a negative number keeps all."""
    limit = cluster.spec.orchestration.task_history_retention_limit if cluster else None
    return TASK_HISTORY_LIMIT if limit is None else limit


def container_of(spec: ServiceSpec) -> ContainerSpec:
    return spec.task_template.container_spec or ContainerSpec()
