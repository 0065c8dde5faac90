"""Warns about settings that are converted, but don't do on a swarm what they do with Compose."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.loading.yaml_errors import ODD_SPACE
from shoal.lib.json_types import Json

# an escaped character, a quoted part, or a sign at which Compose ends a command
_SHELL_PARTS = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|([;&|<>])""", re.DOTALL)


def warn_of_surprises(conversion: Conversion, services: Mapping[str, Fields], specs: Mapping[str, Json]) -> None:
    """Add the warnings for all services."""
    for name, fields in services.items():
        spec = specs[name]
        for key in ("entrypoint", "command"):
            if key in fields and (sign := _shell_sign(fields[key].value)):
                conversion.warn(
                    f"{fields[key].where}: no shell runs this, "
                    f"so the program gets {sign} and what follows as arguments, "
                    "while Compose drops them; remove them, or write [sh, -c, COMMAND]"
                )
            if key in fields and isinstance(fields[key].value, str) and ODD_SPACE.search(fields[key].value):
                conversion.warn(
                    f"{fields[key].where}: a no-break or invisible space separates no arguments; retype the spaces"
                )
        if "healthcheck" in fields and _may_check_another_task(name, spec):
            conversion.warn(
                f"{fields['healthcheck'].where}: the name {name} may lead to another task of the service, "
                "so the check can pass for a task that doesn't work; use localhost"
            )


def _shell_sign(command: object) -> str:
    signs = (match[1] for match in _SHELL_PARTS.finditer(command)) if isinstance(command, str) else ()
    return next(filter(None, signs), "")


def _may_check_another_task(name: str, spec: Json) -> bool:
    test = " ".join(spec["TaskTemplate"]["ContainerSpec"].get("Healthcheck", {}).get("Test", ()))
    is_alone = spec["Mode"].get("Replicated", {"Replicas": 0}).get("Replicas", 1) == 1
    as_host = rf"(//|@|-h ?|--host[ =]){re.escape(name)}(?![\w.-])|(?<![\w./-]){re.escape(name)}[: ][0-9]"
    return not is_alone and re.search(as_host, test) is not None
