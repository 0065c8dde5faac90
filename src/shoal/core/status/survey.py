"""Derives the list of findings from the state of a swarm. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.backup.coverage import coverage_findings
from shoal.core.backup.findings import backup_findings, rehearsal_findings
from shoal.core.data.findings import data_findings
from shoal.core.moving.drain import drain_findings
from shoal.core.routes.findings import CertificateStatus
from shoal.core.status.finding import SEVERITIES, Finding
from shoal.core.status.nodes import node_findings
from shoal.core.status.routes import route_findings
from shoal.core.status.services import service_findings
from shoal.core.status.subnets import subnet_findings
from shoal.core.status.tags import tag_findings
from shoal.core.view import SwarmView
from shoal.model.objects import Network


def survey(
    view: SwarmView, now_ns: int, certificates: Iterable[CertificateStatus] = (), networks: Iterable[Network] = ()
) -> list[Finding]:
    """Return the findings of a swarm with these certificates and networks, including undecided ones."""
    found = [*node_findings(view), *tag_findings(view), *subnet_findings(networks, view.nodes())]
    found += route_findings(view, certificates, now_ns)
    found += _about_data(view, now_ns)
    for service in view.services():
        found += service_findings(view, service, now_ns)
    return sorted(found, key=lambda each: (SEVERITIES.index(each.severity), each.kind, each.subject, each.subject_id))


def _about_data(view: SwarmView, now_ns: int) -> Iterable[Finding]:
    yield from data_findings(view)
    yield from drain_findings(view)
    yield from backup_findings(view, now_ns)
    yield from rehearsal_findings(view)
    yield from coverage_findings(view)
