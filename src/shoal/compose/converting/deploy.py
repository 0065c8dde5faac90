"""Converts `deploy` of a Compose service, and the older keys it replaces: mode, updates, resources, placement."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.compose.loading.cursor import Cursor
from shoal.compose.problems import Problems
from shoal.language.values import (
    NO_SWAP_LIMIT,
    parse_bytes,
    parse_duration,
    parse_nano_cpus,
    parse_positive_duration,
    parse_swap_bytes,
)
from shoal.lib.json_types import Json
from shoal.lib.units import NANO_CPUS_PER_CPU

DEPLOY_KEYS = frozenset(
    {
        "mode", "replicas", "labels", "endpoint_mode", "update_config", "rollback_config", "resources",
        "restart_policy", "placement",
    }
)  # fmt: skip
_PLACEMENT_KEYS = frozenset({"constraints", "preferences", "max_replicas_per_node"})
_LIMIT_KEYS = frozenset({"cpus", "memory", "pids"})
# valid keys below a service, to suggest where a misplaced one belongs
NESTED_KEYS = {
    "deploy": DEPLOY_KEYS,
    "deploy.placement": _PLACEMENT_KEYS,
    "deploy.resources": frozenset({"limits", "reservations"}),
    "deploy.resources.limits": _LIMIT_KEYS,
    "logging": frozenset({"driver", "options"}),
}
_CPU_PERIOD_MICROSECONDS = 100_000
_ROLLOUT_KEYS = frozenset({"parallelism", "delay", "failure_action", "monitor", "max_failure_ratio", "order"})

# Compose also accepts the values of the older key `restart`
_CONDITIONS = {
    "none": "none", "no": "none", "on-failure": "on-failure", "any": "any", "always": "any", "unless-stopped": "any",
}  # fmt: skip


def convert_deploy(spec: Json, deploy: Mapping[str, Cursor], service: Mapping[str, Cursor], problems: Problems) -> None:
    """Write the settings of `deploy` into a spec; `service` has the older keys."""
    template = spec["TaskTemplate"]
    # resources and placement even if empty, like Docker's command
    for target, field, read in (
        (spec, "Mode", _mode),
        (template, "Resources", _resources),
        (template, "Placement", _placement),
    ):
        target[field] = {}
        with problems.caught():
            target[field] = read(deploy, service)
    for key, target, field, convert in (
        ("update_config", spec, "UpdateConfig", _rollout),
        ("rollback_config", spec, "RollbackConfig", _rollout),
        ("restart_policy", template, "RestartPolicy", _restart_policy),
    ):
        if key in deploy and deploy[key].value is not None:
            with problems.caught():
                target[field] = convert(deploy[key])
    with problems.caught():
        if "restart" in service and "RestartPolicy" not in template:
            template["RestartPolicy"] = _restart_of(service["restart"])
    mode = deploy.get("endpoint_mode")
    if mode is not None and mode.value in ("vip", "dnsrr"):
        spec["EndpointSpec"]["Mode"] = mode.value
    elif mode is not None and mode.value:
        problems.add(f"{mode.where}: must be vip or dnsrr")


def _mode(deploy: Mapping[str, Cursor], service: Mapping[str, Cursor]) -> Json:
    count = deploy.get("replicas") or service.get("scale")
    replicas = count.integer() if count is not None and count.value is not None else None
    if replicas is not None and replicas < 0 and count is not None:
        raise count.error("must not be negative")
    cursor = deploy.get("mode")
    mode = cursor.text() if cursor is not None and cursor.value else "replicated"
    if mode in {"global", "global-job"}:
        if replicas is not None and count is not None:
            raise count.error(f"replicas can only be used with replicated or replicated-job mode, not {mode}")
        return {"Global": {}} if mode == "global" else {"GlobalJob": {}}
    if mode == "replicated":
        return {"Replicated": {} if replicas is None else {"Replicas": replicas}}
    if mode == "replicated-job":
        return {"ReplicatedJob": {} if replicas is None else {"MaxConcurrent": replicas, "TotalCompletions": replicas}}
    assert cursor is not None
    raise cursor.error("must be replicated, global, replicated-job or global-job")


def _rollout(cursor: Cursor) -> Json:
    fields = cursor.fields(_ROLLOUT_KEYS)
    config: Json = {"Parallelism": fields["parallelism"].integer() if "parallelism" in fields else 1}
    for key, field in (("delay", "Delay"), ("monitor", "Monitor")):
        if key in fields:
            config[field] = fields[key].parsed(parse_positive_duration)
    for key, field in (("failure_action", "FailureAction"), ("order", "Order")):
        if key in fields:
            config[field] = fields[key].text()
    if "max_failure_ratio" in fields:
        config["MaxFailureRatio"] = fields["max_failure_ratio"].number()
    return config


def _resources(deploy: Mapping[str, Cursor], service: Mapping[str, Cursor]) -> Json:
    limits: Json = _cpu_quota(service)
    reservations: Json = {}
    for key, target, field in (
        ("cpus", limits, "NanoCPUs"), ("mem_limit", limits, "MemoryBytes"), ("pids_limit", limits, "Pids"),
        ("mem_reservation", reservations, "MemoryBytes"),
    ):  # fmt: skip
        if key in service:
            target[field] = _amount(field, service[key])
    if "resources" in deploy:
        fields = deploy["resources"].fields(frozenset({"limits", "reservations"}))
        for key, target, known in (
            ("limits", limits, _LIMIT_KEYS),
            ("reservations", reservations, frozenset({"cpus", "memory", "generic_resources", "devices"})),
        ):
            given = fields[key].fields(known) if key in fields else {}
            for word, field in (("cpus", "NanoCPUs"), ("memory", "MemoryBytes"), ("pids", "Pids")):
                if word in given:
                    target[field] = _amount(field, given[word])
            if "generic_resources" in given:
                target["GenericResources"] = [_generic(each) for each in given["generic_resources"].elements()]
    found = {key: value for key, value in (("Limits", limits), ("Reservations", reservations)) if value}
    return found | _swap(service, limits.get("MemoryBytes", 0))


def _cpu_quota(service: Mapping[str, Cursor]) -> Json:
    """`cpu_quota` is the older way to write `cpus`: the microseconds that a task may use in each `cpu_period`."""
    quota_microseconds = service["cpu_quota"].integer() if "cpu_quota" in service else 0
    if quota_microseconds <= 0:
        return {}
    period_microseconds = service["cpu_period"].integer() if "cpu_period" in service else 0
    return {"NanoCPUs": quota_microseconds * NANO_CPUS_PER_CPU // (period_microseconds or _CPU_PERIOD_MICROSECONDS)}


def _swap(service: Mapping[str, Cursor], memory_bytes: int) -> Json:
    """`memswap_limit` counts memory and swap together, a service's `SwapBytes` only the swap."""
    found: Json = {}
    if "mem_swappiness" in service:
        found["MemorySwappiness"] = service["mem_swappiness"].integer()
    limit = service.get("memswap_limit")
    total_bytes = limit.parsed(parse_swap_bytes) if limit is not None else 0
    # without a limit on memory, there is none on swap either
    if limit is None or total_bytes == 0 or (total_bytes == NO_SWAP_LIMIT and not memory_bytes):
        return found
    if total_bytes == NO_SWAP_LIMIT:
        return found | {"SwapBytes": NO_SWAP_LIMIT}
    if not 0 < memory_bytes <= total_bytes:
        raise limit.error("this counts memory and swap together; set mem_limit to at most as much")
    return found | {"SwapBytes": total_bytes - memory_bytes}


def _amount(field: str, cursor: Cursor) -> int:
    if field == "NanoCPUs":
        return cursor.parsed(parse_nano_cpus)
    return cursor.integer() if field == "Pids" else cursor.parsed(parse_bytes)


def _generic(cursor: Cursor) -> Json:
    discrete = cursor.field("discrete_resource_spec")
    fields = discrete.fields(frozenset({"kind", "value"})) if discrete is not None else {}
    if set(fields) != {"kind", "value"}:
        raise cursor.error("must be a discrete_resource_spec with kind and value")
    return {"DiscreteResourceSpec": {"Kind": fields["kind"].text(), "Value": fields["value"].integer()}}


def _restart_policy(cursor: Cursor) -> Json:
    fields = cursor.fields(frozenset({"condition", "delay", "max_attempts", "window"}))
    policy: Json = {}
    if "condition" in fields and fields["condition"].value not in (None, ""):
        condition = "no" if fields["condition"].value is False else fields["condition"].text()
        if condition not in _CONDITIONS:
            raise fields["condition"].error(f'must be none, on-failure or any, not "{condition}"')
        policy["Condition"] = _CONDITIONS[condition]
    if "max_attempts" in fields:
        policy["MaxAttempts"] = fields["max_attempts"].integer()
    for key, field in (("delay", "Delay"), ("window", "Window")):
        if key in fields:
            policy[field] = fields[key].parsed(parse_duration)
    return policy


def _restart_of(cursor: Cursor) -> Json:
    """Return the restart policy for the older key `restart`."""
    if cursor.value is False:  # `restart: no` of YAML 1.1
        return {"Condition": "none"}
    word, _, count = cursor.text().partition(":")
    if word in {"always", "unless-stopped"}:
        return {"Condition": "any"}
    if word == "on-failure":
        if count and not count.isdecimal():
            raise cursor.error(f'"{count}" is not a number of attempts')
        return {"Condition": "on-failure", "MaxAttempts": int(count)} if count else {"Condition": "on-failure"}
    if word == "no":
        return {"Condition": "none"}
    raise cursor.error("must be no, always, unless-stopped, on-failure or on-failure:NUMBER")


def _placement(deploy: Mapping[str, Cursor], service: Mapping[str, Cursor]) -> Json:
    placement: Json = {}
    if "placement" in deploy:
        fields = deploy["placement"].fields(_PLACEMENT_KEYS)
        if "constraints" in fields:
            placement["Constraints"] = fields["constraints"].texts()
        if "preferences" in fields:
            preferences = []
            for each in fields["preferences"].elements():
                spread = each.fields(frozenset({"spread"})).get("spread")
                if spread is None:
                    raise each.error("spread is missing")
                preferences.append({"Spread": {"SpreadDescriptor": spread.text()}})
            placement["Preferences"] = preferences
        if "max_replicas_per_node" in fields:
            placement["MaxReplicas"] = fields["max_replicas_per_node"].integer()
    if "platform" in service:
        system, _, architecture = service["platform"].text().partition("/")
        placement["Platforms"] = [{"OS": system, "Architecture": architecture.partition("/")[0]}]
    return placement
