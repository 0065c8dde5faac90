"""Warns about settings that don't do on a swarm what they do with Compose, and refuses a command for a shell."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.yaml_errors import ODD_SPACE
from shoal.lib.json_types import Json

SCHEDULE, CRON_ENABLE, CRON_SCHEDULE = "shoal.schedule", "swarm.cronjob.enable", "swarm.cronjob.schedule"
# an escaped character, a quoted part, or a sign at which Compose ends a command
_SHELL_PARTS = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|([;&|<>]+)""", re.DOTALL)


def warn_of_surprises(conversion: Conversion, services: Mapping[str, Fields], specs: Mapping[str, Json]) -> None:
    """Add the warnings for all services."""
    for name, fields in services.items():
        spec = specs[name]
        for key in ("entrypoint", "command"):
            if key in fields:
                _check_shell_signs(conversion, fields[key])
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


def _check_shell_signs(conversion: Conversion, command: Cursor) -> None:
    """`migrate && serve` would never serve. Within a word, as in a URL, the sign is probably meant for the program."""
    text = command.value if isinstance(command.value, str) else ""
    signs = [match for match in _SHELL_PARTS.finditer(text) if match[1]]
    if not signs:
        return
    apart = [sign for sign in signs if any(map(str.isspace, text[max(sign.start() - 1, 0) : sign.end() + 1]))]
    what = f"no shell runs this, so the program gets {(apart or signs)[0][1]} and what follows as arguments"
    if apart:
        with conversion.problems.caught():
            remedy = "write [sh, -c, COMMAND] with exec before the last program, so that it gets the stop signal"
            raise command.error(f"{what}; {remedy}, or put the sign in quotes if it is an argument")
    else:
        conversion.warn(command, f"{what}, while Compose drops them; remove them, or write [sh, -c, COMMAND]")


def _may_check_another_task(name: str, spec: Json) -> bool:
    test = " ".join(spec["TaskTemplate"]["ContainerSpec"].get("Healthcheck", {}).get("Test", ()))
    is_alone = spec["Mode"].get("Replicated", {"Replicas": 0}).get("Replicas", 1) == 1
    as_host = rf"(//|@|-h ?|--host[ =]){re.escape(name)}(?![\w.-])|(?<![\w./-]){re.escape(name)}[: ][0-9]"
    return not is_alone and re.search(as_host, test) is not None
