"""Refuses specs with which a quorum, a readiness check or a primary couldn't work."""

from __future__ import annotations

from shoal.core.members.quorum import MIN_MEMBERS
from shoal.core.services.data_sources import sources_of
from shoal.core.services.defaults import is_job, is_replicated, restart_policy
from shoal.core.services.update_order import may_overlap
from shoal.core.settings.service import (
    AUTOSCALE,
    FAILOVER,
    HOME,
    PRIMARY,
    QUORUM,
    READY,
    STATEFUL,
    STRATEGY,
)
from shoal.model.specs import ServiceSpec


def validate_members(spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    labels = spec.labels
    for setting in (READY, PRIMARY):
        if setting.of(labels) and is_job(spec):
            raise setting.refusal("a job gets no traffic: remove the label")
    if PRIMARY.of(labels):
        if spec.endpoint_spec is not None and spec.endpoint_spec.mode == "dnsrr":
            raise PRIMARY.refusal("with dnsrr, clients would remember the former primary: use the endpoint mode vip")
        if not STRATEGY.is_default(labels):
            raise PRIMARY.refusal(f"the check decides which task gets traffic: remove {STRATEGY}")
    if QUORUM.of(labels) and (reason := _quorum_obstacle(spec)):
        raise QUORUM.refusal(reason)


def _quorum_obstacle(spec: ServiceSpec) -> str:
    if not is_replicated(spec) or restart_policy(spec.task_template).condition == "none":
        return (
            "members are replicas that keep running: use the mode replicated, and a restart condition other than none"
        )
    if may_overlap(spec):
        return "a member must not run twice: use rolling updates, and the order stop-first for updates and rollbacks"
    for setting in (AUTOSCALE, HOME, FAILOVER):
        if not setting.is_default(spec.labels):
            return f"members are fixed in number, and each has a node and data of its own: remove {setting}"
    if STATEFUL.of(spec.labels) is False:
        return f"members are stateful: remove {STATEFUL}=false"
    shared = next((each.name for each in sources_of(spec, "", 1) if each.is_volume and not each.is_per_slot), "")
    return shared and f"each member needs a volume of its own: name the volume {shared}-{{{{.Task.Slot}}}}"


def quorum_warning(spec: ServiceSpec) -> str:
    replicas = spec.mode.replicated.replicas if spec.mode.replicated is not None else 0
    is_small = QUORUM.of(spec.labels) and 0 < (replicas or 0) < MIN_MEMBERS
    return (
        f"a quorum of fewer than {MIN_MEMBERS} members survives no failure, and stops during updates"
        if is_small
        else ""
    )
