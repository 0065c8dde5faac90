"""Validates services that will be created or changed together before any of them is written."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence

from shoal.core.container import check_placeholders
from shoal.core.data.policy import check_managers_know
from shoal.core.validate.service import check_replicas, prepare_service
from shoal.errors import ShoalError
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.remote_containers import RemoteContainers
from shoal.manager.service_plans import check_privileges, mode_word
from shoal.model.base import replace
from shoal.model.objects import Node, Service
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState
from shoal.store.view import View

# how long to wait for nodes to report which paths exist
ANSWER_SECONDS = 3.0


def find_rejections(view: View, specs: Sequence[ServiceSpec], removed: Collection[str]) -> dict[str, str]:
    """Return the reasons why services would be rejected, by service name.

    Networks, secrets and configs are not checked because they may be created together with the services.

    Args:
        view: the store view.
        specs: the desired services.
        removed: names of services that will be removed first.
    """
    replaced = {spec.name for spec in specs} | set(removed)
    claims = [
        (port, service.spec.name)
        for service in view.find(Service)
        if service.spec.name not in replaced
        for port in _published(service.spec)
    ]
    rejections: dict[str, str] = {}
    for spec in specs:
        try:
            _check(view, spec)
        except ShoalError as error:
            rejections[spec.name] = error.message
        for port in _published(spec):
            for other, name in claims:
                # ports published in host mode may be shared, but a port published by the routing mesh belongs to one
                # service
                if port[:2] == other[:2] and "ingress" in (port[2], other[2]) and name != spec.name:
                    rejections.setdefault(spec.name, f"port {port[1]}/{port[0]} is already published by service {name}")
            claims.append((port, spec.name))
    return rejections


def _check(view: View, spec: ServiceSpec) -> None:
    template = spec.task_template
    container = template.container_spec
    if container is not None:
        container = replace(container, secrets=(), configs=())
    alone = replace(spec, networks=(), task_template=replace(template, networks=(), container_spec=container))
    prepared = prepare_service(alone)
    check_placeholders(prepared)
    check_privileges(view, prepared)
    check_managers_know(prepared, view.managers())
    present = view.by_name(Service, spec.name)
    check_replicas(prepared, present)
    if present is None:
        return
    if present.spec.labels.get(NAMESPACE_LABEL) != spec.labels.get(NAMESPACE_LABEL):
        raise ShoalError(f"a service named {spec.name} already exists and does not belong to this stack")
    before, after = mode_word(present.spec.mode), mode_word(prepared.mode)
    if before != after:
        raise ShoalError(f"the mode can't be changed from {before} to {after}: remove the service first")


def _published(spec: ServiceSpec) -> list[tuple[str, int, str]]:
    """Return protocol, number and mode of ports published under a fixed number."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return [
        (port.protocol or "tcp", port.published_port, port.publish_mode or "ingress")
        for port in ports
        if port.published_port
    ]


async def missing_binds(
    containers: RemoteContainers, nodes: Iterable[Node], specs: Sequence[ServiceSpec]
) -> dict[str, str]:
    """Return messages for services that bind-mount a path missing on all nodes, by service name.

    Returns nothing unless every ready node has answered.
    """
    sources = {spec.name: _bind_sources(spec) for spec in specs}
    wanted = sorted({path for paths in sources.values() for path in paths})
    ready = [node.id for node in nodes if node.status.state == NodeState.READY]
    if not wanted or not ready:
        return {}

    async def ask(node_id: str) -> tuple[str, ...] | None:
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                return await containers.existing_paths(node_id, wanted)
        except (TimeoutError, ShoalError):
            return None

    existing: set[str] = set()
    for answer in await asyncio.gather(*map(ask, ready)):
        if answer is None:
            return {}
        existing.update(answer)
    return {
        name: f"{path} doesn't exist on any node: create it where the service should run, or mount a volume instead"
        for name, paths in sources.items()
        for path in reversed(paths)
        if path not in existing
    }


def _bind_sources(spec: ServiceSpec) -> list[str]:
    container = spec.task_template.container_spec
    return [
        mount.source
        for mount in (container.mounts if container is not None else ())
        if mount.type == "bind" and not (mount.bind_options is not None and mount.bind_options.create_mountpoint)
    ]
