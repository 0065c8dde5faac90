"""Warns about settings that are converted, but don't do on a swarm what they do with Compose."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.loading.yaml_errors import ODD_SPACE
from shoal.lib.json_types import Json

SCHEDULE, CRON_ENABLE, CRON_SCHEDULE = "shoal.schedule", "swarm.cronjob.enable", "swarm.cronjob.schedule"
# an escaped character, a quoted part, or a sign at which Compose ends a command
_SHELL_PARTS = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|([;&|<>])""", re.DOTALL)


def warn_of_surprises(conversion: Conversion, services: Mapping[str, Fields], specs: Mapping[str, Json]) -> None:
    """Add the warnings for all services."""
    for name, fields in services.items():
        spec = specs[name]
        for key in ("entrypoint", "command"):
            if key in fields and (sign := _shell_sign(fields[key].value)):
                conversion.warn(
                    fields[key],
                    f"no shell runs this, "
                    f"so the program gets {sign} and what follows as arguments, "
                    "while Compose drops them; remove them, or write [sh, -c, COMMAND]",
                )
            if key in fields and isinstance(fields[key].value, str) and ODD_SPACE.search(fields[key].value):
                conversion.warn(fields[key], "a no-break or invisible space separates no arguments; retype the spaces")
        if "deploy" in fields and (trap := _schedule_trap(spec)):
            conversion.warn(fields["deploy"], f"{trap}")
        if "healthcheck" in fields and _may_check_another_task(name, spec):
            conversion.warn(
                fields["healthcheck"],
                f"the name {name} may lead to another task of the service, "
                "so the check can pass for a task that doesn't work; use localhost",
            )


def _schedule_trap(spec: Json) -> str:
    labels, policy = spec["Labels"], spec["TaskTemplate"].get("RestartPolicy")
    remedy = f"replace the labels swarm.cronjob.* with {SCHEDULE}"
    if SCHEDULE in labels:
        if policy and policy.get("Condition") != "none" and not policy.get("MaxAttempts"):
            return (
                "a scheduled run that fails is repeated without limit; remove its restart policy, or limit the attempts"
            )
    elif CRON_SCHEDULE in labels and CRON_ENABLE not in labels:
        return f"its schedule has no effect without {CRON_ENABLE}; {remedy}"
    elif labels.get(CRON_ENABLE, "").lower() in ("1", "t", "true") and not policy:
        when = "has ended" if {"ReplicatedJob", "GlobalJob"}.isdisjoint(spec["Mode"]) else "has failed"
        return f"its command starts again whenever it {when}, not only on schedule; {remedy}, or set a restart policy"
    return ""


def _shell_sign(command: object) -> str:
    signs = (match[1] for match in _SHELL_PARTS.finditer(command)) if isinstance(command, str) else ()
    return next(filter(None, signs), "")


def _may_check_another_task(name: str, spec: Json) -> bool:
    test = " ".join(spec["TaskTemplate"]["ContainerSpec"].get("Healthcheck", {}).get("Test", ()))
    is_alone = spec["Mode"].get("Replicated", {"Replicas": 0}).get("Replicas", 1) == 1
    as_host = rf"(//|@|-h ?|--host[ =]){re.escape(name)}(?![\w.-])|(?<![\w./-]){re.escape(name)}[: ][0-9]"
    return not is_alone and re.search(as_host, test) is not None
