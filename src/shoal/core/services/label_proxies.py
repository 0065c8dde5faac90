"""Finds the proxies that read the labels of containers through docker.sock, as under Compose, and their sites. Pure.

That socket shows only the containers of its own node.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from shoal.core.settings.service import ONE_OFF, is_routed
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.containers.spec import ContainerSpec
from shoal.model.specs import ServiceSpec

_PROXY = re.compile(r"traefik|providers.docker|proxy|caddy|docker-gen", re.IGNORECASE)
_SITE_LABEL = re.compile(r"traefik\..*|caddy(_[0-9]+)?", re.IGNORECASE)
_READS_SERVICES = re.compile(r"providers.swarm|swarmmode(?!=false)", re.IGNORECASE)


def mounts_engine_socket(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec or ContainerSpec()
    return any(each.source.endswith(("/docker.sock", "/shoal.sock")) for each in container.mounts)


def is_label_proxy(spec: ServiceSpec) -> bool:
    """A service that passes the socket on to a proxy counts as one, too."""
    container = spec.task_template.container_spec or ContainerSpec()
    if not mounts_engine_socket(spec):
        return False
    own_name = spec.name.removeprefix(f"{spec.labels.get(NAMESPACE_LABEL)}_")
    settings = " ".join(
        (*container.command, *container.args, *(each for each in container.env if each.startswith("TRAEFIK_")))
    )
    is_proxy = _PROXY.search(f"{own_name} {container.image} {settings}") and not ONE_OFF.is_set(spec.labels)
    return bool(is_proxy) and not _READS_SERVICES.search(settings)


def is_site(spec: ServiceSpec) -> bool:
    """Whether a service relies on its containers' labels, or on the variable of nginx-proxy, to be found."""
    container = spec.task_template.container_spec or ContainerSpec()
    if container.labels.get("traefik.enable", "").lower() == "false" or any(map(_SITE_LABEL.fullmatch, spec.labels)):
        return False
    is_marked = any(map(_SITE_LABEL.fullmatch, container.labels)) or "\nVIRTUAL_HOST=" in "\n".join(
        ("", *container.env)
    )
    return is_marked and not is_routed(spec.labels) and not ONE_OFF.is_set(spec.labels)


def proxies_and_sites(specs: Collection[ServiceSpec]) -> list[tuple[ServiceSpec, ServiceSpec]]:
    """Pair each proxy with the sites in its stack or on one of its networks."""
    return [
        (proxy, site)
        for proxy in filter(is_label_proxy, specs)
        for site in specs
        if site is not proxy and is_site(site) and not _surroundings(proxy).isdisjoint(_surroundings(site))
    ]


def _surroundings(spec: ServiceSpec) -> set[str]:
    return {spec.labels.get(NAMESPACE_LABEL, spec.name), *(each.target for each in spec.task_template.networks)}


def replica_labels(spec: ServiceSpec) -> dict[str, str]:
    """Return Compose's labels by which Traefik knows a site's containers as replicas of one service.

    Without them, a router that names no service leads to another one for each container, and Traefik drops it.
    """
    stack = spec.labels.get(NAMESPACE_LABEL)
    if not stack or not is_site(spec):
        return {}
    return {"com.docker.compose.project": stack, "com.docker.compose.service": spec.name.removeprefix(f"{stack}_")}
