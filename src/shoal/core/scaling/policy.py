"""The labels `shoal.autoscale…`: what they mean, and which specs can't work with them. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Callable

from shoal.core.routes.labels import routing_of
from shoal.core.services.cron import cron_settings
from shoal.core.services.data_sources import keeps_data, runs_once
from shoal.core.services.defaults import MAX_REPLICAS, is_replicated
from shoal.core.settings.service import (
    AUTOSCALE,
    AUTOSCALE_CPU,
    AUTOSCALE_DOWN_AFTER,
    AUTOSCALE_IGNORE,
    AUTOSCALE_MEMORY,
    AUTOSCALE_REQUESTS,
    BACKUP_COMMAND,
    HOME,
    HTTPS,
    HTTPS_WAIT,
    STATEFUL,
    is_routed,
)
from shoal.core.settings.setting import Labels, Setting
from shoal.language.values import parse_bytes
from shoal.lib.units import NANO_CPUS_PER_CPU, SECOND_NS
from shoal.model.base import Struct
from shoal.model.specs import ResourceRequirements, ServiceSpec

# nodes report this often, and the leader decides as often
PERIOD_SECONDS = 5
# Use that is within this share of the target changes nothing.
TOLERANCE = 0.1
# the lowest target of each kind, and an example
_TARGETS = {"cpu": (0.001, "0.5 (cores) or 70%"), "memory": (1 << 20, "400m or 70%"), "requests": (0.01, "20")}
_RANGE = re.compile(r"([0-9]{1,6})-([0-9]{1,6})")


class ScalingPolicy(Struct):
    """The range of replicas, and the targets for each task; 0: none."""

    minimum: int
    maximum: int
    cpu_cores: float = 0.0
    memory_bytes: float = 0.0
    requests: float = 0.0
    down_after_ns: int = 300 * SECOND_NS

    def clamp(self, replicas: int) -> int:
        return max(self.minimum, min(self.maximum, replicas))


def parse_policy(spec: ServiceSpec) -> ScalingPolicy | None:
    """Return a service's policy; None if it doesn't scale by itself. Raises InvalidArgument."""
    labels = spec.labels
    if not AUTOSCALE.is_set(labels):
        return None
    match = _RANGE.fullmatch(AUTOSCALE.of(labels))
    if match is None or not int(match[1]) < int(match[2]) <= MAX_REPLICAS:
        raise AUTOSCALE.refusal(f'"{AUTOSCALE.of(labels)}" is not a range of replicas, such as 2-10 or 0-1')
    resources = spec.task_template.resources or ResourceRequirements()
    bounds = [each for each in (resources.reservations, resources.limits) if each is not None]
    return ScalingPolicy(
        minimum=int(match[1]),
        maximum=int(match[2]),
        cpu_cores=_target(labels, AUTOSCALE_CPU, float, [each.nano_cpus / NANO_CPUS_PER_CPU for each in bounds]),
        memory_bytes=_target(labels, AUTOSCALE_MEMORY, parse_bytes, [each.memory_bytes for each in bounds]),
        requests=_target(labels, AUTOSCALE_REQUESTS, float, None),
        down_after_ns=AUTOSCALE_DOWN_AFTER.parse(labels),
    )


def _target(labels: Labels, setting: Setting[str], parse: Callable[[str], float], bounds: list[float] | None) -> float:
    """Return a target. A share is one of the first of `bounds` that is set; None if shares make no sense."""
    if not setting.is_set(labels):
        return 0.0
    text = setting.of(labels)
    is_share = bounds is not None and text.endswith("%")
    try:
        value = float(text[:-1]) / 100 if is_share else float(parse(text))
    except (ValueError, OverflowError):
        value = 0.0
    word = setting.label.rpartition(".")[2]
    least, example = _TARGETS[word]
    if not (math.isfinite(value) and value >= (0.01 if is_share else least)):
        raise setting.refusal(f'"{text}" is not a target, such as {example}')
    if not is_share:
        return value
    whole = next(filter(None, bounds or ()), 0.0)
    if not whole:
        raise setting.refusal(f"{text} of what? Set --reserve-{word} or --limit-{word}, or give an amount")
    return value * whole


def check_scaling(spec: ServiceSpec) -> None:
    """Refuse settings with which a service would never scale, or would put its data at risk. Raises InvalidArgument."""
    policy = parse_policy(spec)
    if policy is None:
        return
    if not is_replicated(spec) or runs_once(spec) or cron_settings(spec.labels) is not None:
        raise AUTOSCALE.refusal("only replicated services that keep running and have no schedule can scale by load")
    stateful = STATEFUL.of(spec.labels)
    if policy.maximum > 1 and (stateful or (stateful is None and (keeps_data(spec) or HOME.is_set(spec.labels)))):
        raise AUTOSCALE.refusal(
            "its data is on one node, which no replica on another could reach: use 0-1 or a fixed number of replicas, "
            f"or {STATEFUL}=false if each node may have data of its own"
        )
    _check_targets(spec, policy)
    if policy.minimum == 0:
        _check_sleeping(spec)


def _check_sleeping(spec: ServiceSpec) -> None:
    routing = routing_of(spec.labels)
    if routing is None:
        raise AUTOSCALE.refusal(f"only requests to a route wake a service: set {HTTPS}, or a minimum of 1")
    if routing.wait_ns < SECOND_NS:
        raise AUTOSCALE.refusal(f"a request must wait while the service wakes: set {HTTPS_WAIT} to 1s or more")
    if BACKUP_COMMAND.is_set(spec.labels):
        raise AUTOSCALE.refusal(f"{BACKUP_COMMAND} needs a task that runs: remove it, or set a minimum of 1")
    if spec.endpoint_spec is not None and spec.endpoint_spec.ports:
        raise AUTOSCALE.refusal("requests to published ports wake no service: remove them, or set a minimum of 1")


def _check_targets(spec: ServiceSpec, policy: ScalingPolicy) -> None:
    if policy.maximum > 1 and not (policy.cpu_cores or policy.memory_bytes or policy.requests):
        raise AUTOSCALE.refusal(
            f"a range needs a target: set {AUTOSCALE_CPU}, {AUTOSCALE_MEMORY} or {AUTOSCALE_REQUESTS}"
        )
    for setting in (AUTOSCALE_REQUESTS, AUTOSCALE_IGNORE):
        if setting.is_set(spec.labels) and not is_routed(spec.labels):
            raise setting.refusal(f"only requests to a route are counted: set {HTTPS}, or remove this label")
    limits = spec.task_template.resources.limits if spec.task_template.resources is not None else None
    if limits is None:
        return
    for setting, target, limit in (
        (AUTOSCALE_CPU, policy.cpu_cores, limits.nano_cpus / NANO_CPUS_PER_CPU),
        (AUTOSCALE_MEMORY, policy.memory_bytes, limits.memory_bytes),
    ):
        if 0 < limit <= target * (1 + TOLERANCE):
            raise setting.refusal("a task's limit keeps it from exceeding this target by 10%: use at most 90% of it")
