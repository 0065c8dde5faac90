"""Reports the sites that a proxy can't find by the labels of their containers.

A proxy such as Traefik reads those labels through `docker.sock`, which shows only its own node. If the proxy runs on A
and a site on B, both look healthy, but visitors don't reach the site.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.data.volumes.sharing import asks_for_copies
from shoal.core.services.label_proxies import is_label_proxy, is_site, mounts_engine_socket, proxies_and_sites
from shoal.core.settings.service import HTTPS, HTTPS_TRAEFIK
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.objects import node_name
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, hint
from shoal.model.states import TaskState
from shoal.model.status.finding import Finding, listed

_USE_ROUTES = f"set {HTTPS}: HOST or {HTTPS_TRAEFIK}: true in deploy.labels"


def proxy_advice(view: SwarmView, specs: Sequence[ServiceSpec]) -> Iterator[Effect]:
    """Yield advice for each service that a deployment turns into such a site, or gives the socket."""
    yield from _socket_advice(view, specs)
    stored_specs = [service.spec for service in view.services()]
    proxies = list(filter(is_label_proxy, (*specs, *stored_specs)))
    for spec in filter(is_site, specs):
        stored = view.service_named(spec.name)
        if is_label_proxy(spec) or (stored is not None and is_site(stored.spec)):
            continue
        if not proxies:
            text = f"no service reads its labels for a proxy through docker.sock; for a route of Shoal, {_USE_ROUTES}"
        elif asks_for_copies(spec) or all(map(asks_for_copies, proxies)):
            text = f"docker.sock shows a proxy only the tasks on its own node; remove the proxy, and {_USE_ROUTES}"
        else:
            text = (
                "it is kept on the node of its proxy, since docker.sock shows no other; "
                f"to use all nodes, remove the proxy, and {_USE_ROUTES}"
            )
        yield hint(text, spec.name)


def _socket_advice(view: SwarmView, specs: Sequence[ServiceSpec]) -> Iterator[Effect]:
    for spec in filter(mounts_engine_socket, specs):
        stored = view.service_named(spec.name)
        if is_label_proxy(spec) or (stored is not None and mounts_engine_socket(stored.spec)):
            continue
        text = "docker.sock shows containers under the names of tasks, without container_name or Compose's labels"
        if spec.mode.global_ is None and len(list(view.nodes())) > 1:
            text += ", and only those of one node; to see all, set deploy.mode to global, or keep the stack on one node"
        yield hint(text, spec.name)


def hidden_site_findings(view: SwarmView) -> Iterator[Finding]:
    ids = {service.spec.name: service.id for service in view.services()}

    def nodes_of(name: str) -> set[str]:
        tasks = (task for task in view.tasks_of_service(ids[name]) if task.status.state == TaskState.RUNNING)
        return {node_name(view.node(task.node_id), task.node_id) for task in tasks if task.is_wanted}

    proxies_by_site: dict[str, list[str]] = {}
    for proxy, spec in proxies_and_sites([service.spec for service in view.services()]):
        proxies_by_site.setdefault(spec.name, []).append(proxy.name)
    for site, proxies in proxies_by_site.items():
        # of several proxies, only one may be meant
        own = nodes_of(site)
        if own and all(nodes_of(proxy) - own for proxy in proxies):
            yield causes.HIDDEN_SITE.about(
                site,
                id=ids[site],
                proxy=proxies[0],
                proxy_nodes=listed(sorted(nodes_of(proxies[0]) - own)),
                nodes=listed(sorted(own)),
                use_routes=_USE_ROUTES,
                services=(site,),
            )
