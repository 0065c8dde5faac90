"""What a deployment tells the leader about its services, beyond their specs. Pure."""

from __future__ import annotations

from shoal.compose.converting.aliases import scoped_name
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.settings.values import COMPLETED
from shoal.core.tasks.listening import MAX_PORTS_REPORTED
from shoal.lib.json_types import Json


def declarations(project: Project, stack: Stack) -> Json:
    """Return these fields of the request that begins a deployment."""
    dependencies = [dependency for spec in stack.services.values() for dependency in DEPENDS_ON.of(spec["Labels"])]
    awaited = {name for name, condition in dependencies if condition == COMPLETED}
    exposed = {}
    for key, service in (project.values.get("services") or {}).items():
        name = scoped_name(stack.name, key)
        if name in stack.services and (ports := _tcp_ports(service.get("expose"))):
            exposed[name] = ports
    return {"MayFinish": stack.may_finish, "Awaited": sorted(awaited), "ExposedPorts": exposed}


def _tcp_ports(entries: object) -> list[int]:
    """Return the ports in `expose`. A range is for connections that come and go, and tells nothing about a start."""
    if not isinstance(entries, list):
        return []
    texts = [str(entry).removesuffix("/tcp") for entry in entries]
    numbers = {int(text) for text in texts if text.isascii() and text.isdecimal() and len(text) <= 5}
    return sorted(number for number in numbers if 0 < number < 1 << 16)[:MAX_PORTS_REPORTED]
