"""Chooses how a service is updated whose Compose file doesn't say. Pure.

The choice is stored beside the spec, because a change of the spec would show in every stack of an earlier version.
"""

from __future__ import annotations

from shoal.core.cluster.feature_levels import manager_below_level
from shoal.core.networks.kinds import PREDEFINED_BY_NAME
from shoal.core.services.data_sources import all_mounts, may_hold_data, runs_once
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import DEVICES, FAILOVER, HOME, PRIMARY, QUORUM, STATEFUL, is_routed
from shoal.core.view import SwarmView
from shoal.model.actions import DEPLOYMENTS_LEVEL
from shoal.model.objects import Service
from shoal.model.rollouts import UpdateDefaults
from shoal.model.specs import EndpointSpec, ServiceSpec


def safe_defaults(view: SwarmView, service: Service, spec: ServiceSpec) -> UpdateDefaults:
    """Return the defaults for the update of a service to `spec`."""
    has_clients = is_routed(spec.labels) or (spec.endpoint_spec or EndpointSpec()).ports
    if spec.update_config is not None or not has_clients or runs_once(spec) or has_scheduled_runs(spec):
        return UpdateDefaults.DOCKER
    if manager_below_level(view.cluster(), view.nodes(), DEPLOYMENTS_LEVEL):
        return UpdateDefaults.DOCKER
    if has_data(view, service) or _declares_data(spec) or _is_exclusive(spec):
        return UpdateDefaults.STOP_FIRST
    return UpdateDefaults.START_FIRST


def has_data(view: SwarmView, service: Service) -> bool:
    """Whether a service writes to a volume or a folder, even one that only its image names."""
    return _declares_data(service.spec) or any(task.anonymous_volumes for task in view.tasks_of_service(service.id))


def _declares_data(spec: ServiceSpec) -> bool:
    has_label = STATEFUL.of(spec.labels) or QUORUM.of(spec.labels) or HOME.is_set(spec.labels)
    return has_label or any(map(may_hold_data, all_mounts(spec)))


def _is_exclusive(spec: ServiceSpec) -> bool:
    """Whether a task has something that its successor can't have at the same time."""
    return (
        any(port.publish_mode == "host" for port in (spec.endpoint_spec or EndpointSpec()).ports)
        or any(network.target == PREDEFINED_BY_NAME["host"].id for network in spec.task_template.networks)
        or any(setting.is_set(spec.labels) for setting in (DEVICES, FAILOVER, PRIMARY))
    )
