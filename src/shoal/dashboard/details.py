"""Details of one service or node, loaded when a user opens it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from shoal.client.connection import Client, RemoteError
from shoal.lib.json_types import Json

# containers whose usage is measured at the same time
MAX_MEASURED = 20
HISTORY_SHOWN = 10


def service_details(client: Client, service_id: str) -> Json:
    """Return a service's spec and what its last revisions changed. Blocking."""
    service = client.get(f"/services/{service_id}")
    try:
        revisions = client.get(f"/shoal/services/{service_id}/history")[:HISTORY_SHOWN]
    except RemoteError:
        # Docker keeps the previous spec only
        revisions = []
    pairs = zip(revisions, [*revisions[1:], None], strict=True)
    history = [
        {
            "revision": revision["Revision"],
            "createdAt": revision["CreatedAt"],
            "current": revision["Current"],
            "changes": changed_fields(before["Spec"], revision["Spec"]) if before is not None else [],
        }
        for revision, before in pairs
    ]
    return {"spec": service["Spec"], "endpoint": service.get("Endpoint", {}), "history": history}


def changed_fields(before: Any, after: Any, path: str = "") -> list[str]:
    """Return the fields in which two specs differ, as `PATH: OLD → NEW`."""
    if isinstance(before, dict) and isinstance(after, dict):
        keys = sorted(before.keys() | after.keys())
        return [
            text
            for key in keys
            for text in changed_fields(before.get(key), after.get(key), f"{path}.{key}" if path else key)
        ]
    return [] if before == after else [f"{path}: {_short(before)} → {_short(after)}"]


def _short(value: Any) -> str:
    text = "–" if value in (None, [], {}) else str(value)
    return text if len(text) <= 60 else f"{text[:57]}…"


def node_details(client: Client, node_id: str) -> Json:
    """Return a node. Blocking."""
    node: Json = client.get(f"/nodes/{node_id}")
    return node


async def service_usage(client: Client, task_ids: Sequence[str]) -> Json:
    """Return the CPU and memory usage of running tasks. If there are many, only the first are measured."""
    measured = task_ids[:MAX_MEASURED]
    samples = await asyncio.gather(*(asyncio.to_thread(_measure, client, task_id) for task_id in measured))
    found = {task_id: sample for task_id, sample in zip(measured, samples, strict=True) if sample is not None}
    return {"tasks": found, "measured": len(measured), "running": len(task_ids)}


def _measure(client: Client, task_id: str) -> Json | None:
    try:
        stats = client.get(f"/containers/{task_id}/stats", {"stream": False, "one-shot": True})
    except RemoteError:
        return None
    cpu, memory = stats.get("cpu_stats", {}), stats.get("memory_stats", {})
    return {
        "cpu_ns": cpu.get("cpu_usage", {}).get("total_usage", 0),
        "memory": memory.get("usage", 0),
        "at": stats["read"],
    }
