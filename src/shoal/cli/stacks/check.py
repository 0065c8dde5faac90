"""Asks the swarm what keeps a stack from running, and adapts the stack to the nodes that have its folders.

For example, `db` mounts a folder that no node has. The manager chooses a node, and answers with the label that keeps
`db` there. This module puts that label into the spec, and lets the mount create its folder.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import NamedTuple

import msgspec

from shoal.client.connection import Client, RemoteError
from shoal.compose.converting.folders import with_created_folders
from shoal.compose.stack import Stack
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.stacks.effects import Effect, Kind, caution, obstacle


class StackCheckResult(NamedTuple):
    """What the swarm says about a stack.

    `shortages`: services with tasks that would wait for a node. `folders`: each new one, and where it is created.
    `notices`: about the defaults that new services get. `completed_runs`: the services that have done their work,
    each with the reason to do it again, if there is one. `has_other_files`: than the stored services name.
    `databases`: the live services that work on a database's files.
    """

    obstacles: Sequence[Effect] = ()
    effects: Sequence[Effect] = ()
    shortages: Sequence[Effect] = ()
    folders: Sequence[tuple[str, str]] = ()
    notices: Sequence[str] = ()
    completed_runs: Mapping[str, str] = {}
    has_other_files: bool = False
    databases: Collection[str] = ()

    def without(self, unchanged: Collection[str]) -> StackCheckResult:
        """Drop the obstacles of unchanged services, which must not block the deployment of the others."""

        def counts(effect: Effect) -> bool:
            return effect.object_kind != "service" or effect.name not in unchanged

        return self._replace(
            obstacles=list(filter(counts, self.obstacles)), shortages=list(filter(counts, self.shortages))
        )


def check_with_swarm(client: Client, stack: Stack, removed: Sequence[str]) -> tuple[Stack, StackCheckResult]:
    """Return the stack as it must be deployed on this swarm, and the findings. `removed`: services that go first."""
    body = {
        "Services": list(stack.services.values()),
        "Networks": list(stack.networks.values()),
        "Folders": stack.folders,
        "Removed": removed,
    }
    response = client.post("/shoal/stacks/check", body)
    services = dict(stack.services)
    folders: dict[tuple[str, str], None] = {}
    for planned in response["Folders"]:
        spec = services[planned["Name"]] = with_created_folders(services[planned["Name"]], planned.get("Created", ()))
        spec["Labels"] |= planned.get("Labels", {})
        where = f"node {planned['Node']}" if "Node" in planned else f"each node of service {planned['Name']}"
        folders |= {(path, where): None for path in planned.get("New", ())}
    notices = []
    for protection in response.get("DefaultLeases", ()):
        spec = services[protection["Name"]]
        services[protection["Name"]] = spec | {"Labels": spec["Labels"] | protection["Labels"]}
        notices.append(protection["Notice"])
    obstacles = as_obstacles(msgspec.convert(response["Obstacles"], list[Effect]))
    obstacles += _empty_data_obstacles(stack, response)
    stack = replace(stack, services=services)
    completed_runs = response.get("CompletedRuns", {})
    notices += [f"Running service {name} again: {reason}" for name, reason in completed_runs.items() if reason]
    warnings = msgspec.convert(response["Warnings"], list[Effect])
    return stack, StackCheckResult(
        obstacles=obstacles,
        effects=[each if each.kind == Kind.HINT else replace(each, kind=Kind.CAUTION) for each in warnings],
        shortages=_shortages(response["Fits"]),
        folders=list(folders),
        notices=notices,
        completed_runs=completed_runs,
        has_other_files=bool(response.get("HasOtherFiles")),
        databases=response.get("Databases", ()),
    )


def as_obstacles(refusals: Iterable[Effect]) -> list[Effect]:
    """A manager of 0.9 doesn't give them that kind."""
    return [replace(refusal, kind=Kind.OBSTACLE) for refusal in refusals]


def missing_on_nodes(client: Client, stack: Stack, paths: Collection[str]) -> set[str]:
    """Return those of a stack's paths that no node has, or that a token may not mount."""
    try:
        response = client.post("/shoal/stacks/check", {"Services": list(stack.services.values())})
    except RemoteError as error:
        if error.http_status == HTTPStatus.FORBIDDEN:
            return set(paths)
        raise
    return set(paths).intersection(response.get("MissingPaths", ()))


def _shortages(fits: Sequence[Json]) -> list[Effect]:
    return [
        caution(f"{fit['Placed']} of {fit['Wanted']} tasks have a node: {fit['Explanation']}", fit["Name"])
        for fit in fits
        if fit.get("Explanation")
    ]


def _empty_data_obstacles(stack: Stack, checked: Json) -> Iterator[Effect]:
    """Find the volumes and folders that would be created empty by mistake. `checked`: the swarm's response."""
    for name in sorted(set(stack.external_volumes).intersection(checked.get("NewVolumes", ()))):
        text = (
            f'volume "{name}" is declared as external, but no node has it; to bring its files: '
            f"shoal volume import {name} SOURCE; for an empty one: shoal volume create {name}; "
            "if it is a plugin's, start a node with that plugin instead"
        )
        yield obstacle(object_kind="volume", name=name, text=text)
    for service in checked["Folders"]:
        for path in sorted(stack.incomplete_paths.keys() & service.get("New", ())):
            text = (
                f"the variable {stack.incomplete_paths[path]} is not set, so {path} would be a new, empty folder; "
                "set it in the environment or in .env, or give it a default"
            )
            yield obstacle(name=service["Name"], text=text, topic="mount", detail=path)
