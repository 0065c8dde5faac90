"""Whether and how long a task waits for the one before it in its slot."""

from __future__ import annotations

from shoal.core.services.defaults import STOP_GRACE_SECONDS, update_config
from shoal.core.settings.service import BLUE_GREEN, STRATEGY, drain_time_ns
from shoal.lib.units import SECOND_NS
from shoal.model.rollouts import UpdateDefaults
from shoal.model.specs import ServiceSpec


def updates_start_first(spec: ServiceSpec, defaults: UpdateDefaults = UpdateDefaults.DOCKER) -> bool:
    """Whether the updates of a service start a new task before they stop the old one."""
    return (
        STRATEGY.of(spec.labels) == BLUE_GREEN
        or update_config(spec, rollback=False, defaults=defaults).order == "start-first"
    )


def may_overlap(spec: ServiceSpec) -> bool:
    """Whether a service asks for two tasks of a slot at a time, in its updates or its rollbacks."""
    return updates_start_first(spec) or update_config(spec, rollback=True).order == "start-first"


def excludes_overlap(spec: ServiceSpec, tasks_on_node: int) -> bool:
    """Whether a spec keeps a successor off its predecessor's node: by a host port, a device, or its limit per node."""
    placement, resources = spec.task_template.placement, spec.task_template.resources
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return (
        any(port.publish_mode == "host" and port.published_port for port in ports)
        or bool(resources and resources.reservations and resources.reservations.generic_resources)
        or (placement is not None and 0 < placement.max_replicas <= tasks_on_node)
    )


def stop_duration_ns(spec: ServiceSpec) -> int:
    """Return how long a task may take to stop: the time to drain, and its grace period."""
    container = spec.task_template.container_spec
    grace_ns = container.stop_grace_period if container is not None else None
    default_ns = round(STOP_GRACE_SECONDS * SECOND_NS)
    return drain_time_ns(spec.labels) + (default_ns if grace_ns is None else grace_ns)
