"""Turns what is wrong with certificates and with the nodes' gateways into alerts. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.data.texts import node_name
from shoal.core.routes.findings import CertificateStatus, certificate_finding
from shoal.core.status.finding import Finding
from shoal.core.status.kinds import CERTIFICATE, GATEWAY
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.diagnosis import PROBLEM


def route_findings(view: SwarmView, certificates: Iterable[CertificateStatus], now_ns: int) -> Iterator[Finding]:
    for status in certificates:
        finding = certificate_finding(status, now_ns)
        if finding.level == PROBLEM:
            yield Finding(
                kind=CERTIFICATE,
                subject_id=status.host,
                subject=status.host,
                text=f"{finding.check}: {finding.text}",
                remedy=finding.remedy,
                over_text=f"the certificate of {status.host} no longer fails",
            )
    for node in view.nodes():
        if node.description.gateway_error and not is_down(node):
            name = node_name(node, node.id)
            yield Finding(
                kind=GATEWAY,
                subject_id=node.id,
                subject=name,
                text=f"node {name} doesn't serve all routes: {node.description.gateway_error}",
                remedy="see `shoal doctor` on that node",
                over_text=f"the gateway of node {name} no longer fails",
                may_pass=True,
            )
