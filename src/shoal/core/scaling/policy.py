"""The labels `shoal.autoscale…`: what they mean, and which specs can't work with them. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping

from shoal.core.routes.labels import routing_of
from shoal.core.services.cron import cron_settings
from shoal.core.services.data_sources import keeps_data, runs_once
from shoal.core.services.defaults import MAX_REPLICAS, is_replicated
from shoal.core.services.extensions import (
    AUTOSCALE,
    AUTOSCALE_CPU,
    AUTOSCALE_DOWN_AFTER,
    AUTOSCALE_IGNORE,
    AUTOSCALE_LABELS,
    AUTOSCALE_MEMORY,
    AUTOSCALE_REQUESTS,
    BACKUP_COMMAND,
    DEFAULTS,
    HOME,
    HTTPS,
    HTTPS_WAIT,
    STATEFUL,
    is_routed,
)
from shoal.errors import InvalidArgument
from shoal.language.values import parse_bytes
from shoal.lib.units import NANO_CPUS_PER_CPU, SECOND_NS, parse_duration_ns
from shoal.model.base import Struct
from shoal.model.specs import ResourceRequirements, ServiceSpec

# nodes report this often, and the leader decides as often
PERIOD_SECONDS = 5
MAX_DOWN_AFTER_NS = 7 * 24 * 3600 * SECOND_NS
# Use that is within this share of the target changes nothing.
TOLERANCE = 0.1
MAX_IGNORED_PATHS = 20
_PATH = re.compile(r"/[A-Za-z0-9._~/-]{0,200}")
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
    if AUTOSCALE not in labels:
        return None
    match = _RANGE.fullmatch(labels[AUTOSCALE])
    if match is None or not int(match[1]) < int(match[2]) <= MAX_REPLICAS:
        raise _refusal(AUTOSCALE, f'"{labels[AUTOSCALE]}" is not a range of replicas, such as 2-10 or 0-1')
    resources = spec.task_template.resources or ResourceRequirements()
    bounds = [each for each in (resources.reservations, resources.limits) if each is not None]
    return ScalingPolicy(
        minimum=int(match[1]),
        maximum=int(match[2]),
        cpu_cores=_target(labels, AUTOSCALE_CPU, float, [each.nano_cpus / NANO_CPUS_PER_CPU for each in bounds]),
        memory_bytes=_target(labels, AUTOSCALE_MEMORY, parse_bytes, [each.memory_bytes for each in bounds]),
        requests=_target(labels, AUTOSCALE_REQUESTS, float, None),
        down_after_ns=_down_after_ns(labels),
    )


def _refusal(label: str, text: str) -> InvalidArgument:
    return InvalidArgument(f"service label {label}: {text}")


def _target(labels: Mapping[str, str], label: str, parse: Callable[[str], float], bounds: list[float] | None) -> float:
    """Return a target. A share is one of the first of `bounds` that is set; None if shares make no sense."""
    if label not in labels:
        return 0.0
    text = labels[label]
    is_share = bounds is not None and text.endswith("%")
    try:
        value = float(text[:-1]) / 100 if is_share else float(parse(text))
    except (ValueError, OverflowError):
        value = 0.0
    least = {AUTOSCALE_CPU: 0.001, AUTOSCALE_MEMORY: 1 << 20}.get(label, 0.01)
    if not (math.isfinite(value) and value >= (0.01 if is_share else least)):
        example = {AUTOSCALE_CPU: "0.5 (cores) or 70%", AUTOSCALE_MEMORY: "400m or 70%"}.get(label, "20")
        raise _refusal(label, f'"{text}" is not a target, such as {example}')
    if not is_share:
        return value
    whole = next(filter(None, bounds or ()), 0.0)
    if not whole:
        word = label.rpartition(".")[2]
        raise _refusal(label, f"{text} of what? Set --reserve-{word} or --limit-{word}, or give an amount")
    return value * whole


def _down_after_ns(labels: Mapping[str, str]) -> int:
    text = labels.get(AUTOSCALE_DOWN_AFTER, DEFAULTS[AUTOSCALE_DOWN_AFTER])
    try:
        duration_ns = parse_duration_ns(text)
    except ValueError:
        duration_ns = 0
    if not 2 * PERIOD_SECONDS * SECOND_NS <= duration_ns <= MAX_DOWN_AFTER_NS:
        raise _refusal(AUTOSCALE_DOWN_AFTER, f'"{text}" is not a duration from {2 * PERIOD_SECONDS}s to 168h')
    return duration_ns


def ignored_paths(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return the valid paths whose requests don't count."""
    return tuple(filter(_PATH.fullmatch, _listed_paths(labels)))[:MAX_IGNORED_PATHS]


def _listed_paths(labels: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(each.strip() for each in labels[AUTOSCALE_IGNORE].split(",")) if AUTOSCALE_IGNORE in labels else ()


def check_scaling(spec: ServiceSpec) -> None:
    """Refuse settings with which a service would never scale, or would put its data at risk. Raises InvalidArgument."""
    policy = parse_policy(spec)
    if policy is None:
        if label := next((each for each in AUTOSCALE_LABELS if each in spec.labels), ""):
            raise InvalidArgument(f"service label {label} needs {AUTOSCALE}: set that as well, or remove this one")
        return
    if not is_replicated(spec) or runs_once(spec) or cron_settings(spec.labels) is not None:
        raise _refusal(AUTOSCALE, "only replicated services that keep running and have no schedule can scale by load")
    stateful = spec.labels.get(STATEFUL)
    if policy.maximum > 1 and (stateful == "true" or (stateful is None and (keeps_data(spec) or HOME in spec.labels))):
        raise _refusal(
            AUTOSCALE,
            f"each replica would have data of its own: use 0-1, or {STATEFUL}=false if that data may be left behind",
        )
    _check_targets(spec, policy)
    if ignored_paths(spec.labels) != _listed_paths(spec.labels):
        text = (
            f'"{spec.labels[AUTOSCALE_IGNORE]}" is not a list of up to {MAX_IGNORED_PATHS} paths, such as /health,/up'
        )
        raise _refusal(AUTOSCALE_IGNORE, text)
    if policy.minimum == 0:
        _check_sleeping(spec)


def _check_sleeping(spec: ServiceSpec) -> None:
    routing = routing_of(spec.labels)
    if routing is None:
        raise _refusal(AUTOSCALE, f"only requests to a route wake a service: set {HTTPS}, or a minimum of 1")
    if routing.wait_ns < SECOND_NS:
        raise _refusal(AUTOSCALE, f"a request must wait while the service wakes: set {HTTPS_WAIT} to 1s or more")
    if BACKUP_COMMAND in spec.labels:
        raise _refusal(AUTOSCALE, f"{BACKUP_COMMAND} needs a task that runs: remove it, or set a minimum of 1")
    if spec.endpoint_spec is not None and spec.endpoint_spec.ports:
        raise _refusal(AUTOSCALE, "requests to published ports wake no service: remove them, or set a minimum of 1")


def _check_targets(spec: ServiceSpec, policy: ScalingPolicy) -> None:
    if policy.maximum > 1 and not (policy.cpu_cores or policy.memory_bytes or policy.requests):
        raise _refusal(
            AUTOSCALE, f"a range needs a target: set {AUTOSCALE_CPU}, {AUTOSCALE_MEMORY} or {AUTOSCALE_REQUESTS}"
        )
    for label in (AUTOSCALE_REQUESTS, AUTOSCALE_IGNORE):
        if label in spec.labels and not is_routed(spec.labels):
            raise _refusal(label, f"only requests to a route are counted: set {HTTPS}, or remove this label")
    limits = spec.task_template.resources.limits if spec.task_template.resources is not None else None
    if limits is None:
        return
    for label, target, limit in (
        (AUTOSCALE_CPU, policy.cpu_cores, limits.nano_cpus / NANO_CPUS_PER_CPU),
        (AUTOSCALE_MEMORY, policy.memory_bytes, limits.memory_bytes),
    ):
        if 0 < limit <= target * (1 + TOLERANCE):
            raise _refusal(label, "a task's limit keeps it from exceeding this target by 10%: use at most 90% of it")
