"""Finds the volumes and folders that a deployment would create empty by mistake."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.compose.stack import Stack
from shoal.lib.json_types import Json
from shoal.model.deployments import Remark


def empty_data(stack: Stack, checked: Json) -> Iterator[Remark]:
    """Yield obstacles. `checked`: the swarm's answer about the stack."""
    for name in sorted(set(stack.external_volumes).intersection(checked.get("NewVolumes", ()))):
        text = (
            f'volume "{name}" is declared as external, but no node has it; to bring its files: '
            f"shoal volume import {name} SOURCE; for an empty one: shoal volume create {name}"
        )
        yield Remark(kind="volume", name=name, text=text)
    for service in checked["Folders"]:
        for path in sorted(stack.incomplete_paths.keys() & service.get("New", ())):
            text = (
                f"the variable {stack.incomplete_paths[path]} is not set, so {path} would be a new, empty folder; "
                "set it in the environment or in .env, or give it a default"
            )
            yield Remark(name=service["Name"], text=text, topic="mount", detail=path)
