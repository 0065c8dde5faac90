"""Writes out a service's defaults for `insertDefaults`."""

from __future__ import annotations

from shoal.core.services.defaults import (
    RESTART_DELAY_NS,
    STOP_GRACE_SECONDS,
    is_job,
    update_config,
)
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.spec import DNSConfig
from shoal.model.rollouts import UpdateDefaults
from shoal.model.specs import Placement, ResourceRequirements, RestartPolicy, ServiceSpec

DEFAULT_RESTART = RestartPolicy(condition="any", delay=RESTART_DELAY_NS, max_attempts=0)


def insert_defaults(spec: ServiceSpec, defaults: UpdateDefaults = UpdateDefaults.DOCKER) -> ServiceSpec:
    """Return `spec` with all defaults, as `GET /services/{id}?insertDefaults=true` shows it."""
    task = spec.task_template
    container = task.container_spec
    if container is not None and container.stop_grace_period is None:
        container = replace(container, stop_grace_period=int(STOP_GRACE_SECONDS * SECOND_NS))
    if container is not None and container.dns_config is None:
        container = replace(container, dns_config=DNSConfig())
    policy = task.restart_policy or DEFAULT_RESTART
    if policy.delay is None:
        policy = replace(policy, delay=RESTART_DELAY_NS)
    task = replace(
        task,
        container_spec=container,
        resources=task.resources or ResourceRequirements(),
        restart_policy=policy,
        placement=task.placement or Placement(),
    )
    return replace(
        spec,
        task_template=task,
        update_config=spec.update_config if is_job(spec) else update_config(spec, rollback=False, defaults=defaults),
        rollback_config=spec.rollback_config if is_job(spec) else update_config(spec, rollback=True, defaults=defaults),
    )
