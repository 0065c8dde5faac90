"""Chooses which pruned services may keep running until the verdict. Pure.

A renamed site then serves until its successor works. That is impossible if the successor needs something of it.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Sequence
from itertools import product

from shoal.core.routes.labels import routing_of
from shoal.core.services.data_sources import writable_sources
from shoal.core.services.shared_storage import have_common_files, is_shared_volume
from shoal.core.settings.service import HTTPS_TRAEFIK, has_schedule
from shoal.model.containers.spec import Mount
from shoal.model.routes import HTTP_PORT, HTTPS_PORT
from shoal.model.specs import EndpointSpec, Resources, ServiceSpec

_WEB_PORTS = {("tcp", HTTP_PORT), ("tcp", HTTPS_PORT)}


def reason_to_go_first(pruned: ServiceSpec, specs: Sequence[ServiceSpec], present: Collection[str]) -> str:
    """Return why a service must be removed before these specs are written; empty if it can stay until they work."""
    for spec in specs:
        if spec.name not in present and has_schedule(spec.labels) and has_schedule(pruned.labels):
            return f"{spec.name} may do the same work on its schedule"
        if _need_same_port(pruned, spec):
            return f"{spec.name} takes its port"
        if _write_to_same_data(pruned, spec):
            return f"{spec.name} writes to its data"
        if not _aliases(pruned).isdisjoint(_aliases(spec)):
            return f"{spec.name} takes its name in a network"
    resources = pruned.task_template.resources
    if specs and resources is not None and resources.reservations not in (None, Resources()):
        return "the others may need what it has reserved"
    return ""


def published_ports(spec: ServiceSpec) -> set[tuple[str, int]]:
    ports = (spec.endpoint_spec or EndpointSpec()).ports
    return {(port.protocol or "tcp", port.published_port) for port in ports if port.published_port}


def _need_same_port(one: ServiceSpec, other: ServiceSpec) -> bool:
    """A route is no obstacle, since it can be handed over. But any route needs ports 80 and 443 for the gateways."""
    ours, theirs = published_ports(one), published_ports(other)
    return bool(
        ours & theirs or (_has_routes(one) and theirs & _WEB_PORTS) or (_has_routes(other) and ours & _WEB_PORTS)
    )


def _has_routes(spec: ServiceSpec) -> bool:
    routing = routing_of({HTTPS_TRAEFIK.label: "true", **spec.labels})
    return routing is not None and bool(routing.ports)


def _write_to_same_data(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Covers every pair that the managers keep from running at once, since the newer one would never start."""
    ours, theirs = _written_mounts(one), _written_mounts(other)
    if not ours.keys().isdisjoint(theirs):
        return True
    # a file server's export may have a new name
    our_exports = filter(is_shared_volume, ours.values())
    their_exports = filter(is_shared_volume, theirs.values())
    return any(have_common_files(*pair) for pair in product(our_exports, their_exports))


def _written_mounts(spec: ServiceSpec) -> dict[str, Mount]:
    return {posixpath.normpath(source.name): mount for source, mount in writable_sources(spec, service_id="", slot=1)}


def _aliases(spec: ServiceSpec) -> set[str]:
    """Clients would reach both services by such a name, as by a `container_name` that has stayed."""
    return {alias for network in spec.task_template.networks for alias in network.aliases}
