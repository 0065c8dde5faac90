"""Finds the routes whose gateways get requests through a proxy that `--trusted-proxies` doesn't list. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.routes.labels import routing_of
from shoal.core.status.reports import stored_problems
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.monitoring import UNLISTED_PROXY
from shoal.model.status.finding import Finding, listed


def unlisted_proxy_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield one finding for each service, whichever of its routes and gateways have seen the proxy."""
    reported = [
        problem
        for node in view.nodes()
        if not is_down(node)
        for problem in stored_problems(view, node.id)
        if problem.kind == UNLISTED_PROXY
    ]
    for service in view.services() if reported else ():
        routing = routing_of(service.spec.labels)
        addresses = set(map(str, routing.routes)) if routing is not None else set()
        own = [problem for problem in reported if problem.about in addresses]
        looping = [problem for problem in own if not problem.is_risk]
        if shown := looping or own:
            cause = causes.REDIRECT_LOOP if looping else causes.UNLISTED_PROXY
            affected = sorted({problem.about for problem in shown})
            yield cause.about(
                service,
                min(problem.since_ns for problem in shown),
                route=f"route {listed(affected)}",
                # `route ls` shows the findings of an address as its errors
                addresses=affected if looping else (),
            )
