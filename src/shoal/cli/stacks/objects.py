"""Finds the objects of a stack in the swarm by their label. Independent of Compose files."""

from __future__ import annotations

from typing import Any

from shoal.cli.session import filter_query
from shoal.client.connection import Client
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import ReadOnlyJson

KINDS = ("service", "secret", "config", "network")


def found_by_stack(client: Client, kind: str, stack: str) -> dict[str, Any]:
    """Return the objects with the label of a stack, by name."""
    query = filter_query((f"label={NAMESPACE_LABEL}={stack}",))
    return {name_of(kind, item): item for item in client.get(f"/{kind}s", query)}


def name_of(kind: str, item: ReadOnlyJson) -> str:
    return str(item["Name"] if kind == "network" else item["Spec"]["Name"])


def id_of(kind: str, item: ReadOnlyJson) -> str:
    return str(item["Id"] if kind == "network" else item["ID"])
