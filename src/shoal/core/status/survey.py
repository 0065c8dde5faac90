"""Derives the list of findings from the state of a swarm. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.backups.coverage import coverage_findings
from shoal.core.backups.findings import backup_findings, rehearsal_findings
from shoal.core.backups.inventory import unprotected_findings
from shoal.core.routes.findings import CertificateStatus
from shoal.core.settings.service import ONE_OFF
from shoal.core.status.auto_update import tag_findings
from shoal.core.status.explanations import explained
from shoal.core.status.floating_address import address_findings
from shoal.core.status.loops import loop_findings
from shoal.core.status.members import member_findings
from shoal.core.status.nodes import node_findings
from shoal.core.status.notifications.heartbeat import heartbeat_findings
from shoal.core.status.notifications.ledger import delivery_finding, noticed_at_ns
from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.reports import report_findings
from shoal.core.status.routes import route_findings
from shoal.core.status.services import service_findings
from shoal.core.status.silences import with_silence
from shoal.core.status.subnets import subnet_findings
from shoal.core.status.tokens import token_findings
from shoal.core.view import SwarmView
from shoal.core.volumes.findings import data_findings
from shoal.core.volumes.moves.drain import drain_findings
from shoal.model.base import replace
from shoal.model.monitoring import Problem
from shoal.model.objects import Network
from shoal.model.status.finding import SEVERITIES, Finding
from shoal.model.status.kinds import NOTIFY


def survey(
    view: SwarmView,
    now_ns: int,
    certificates: Iterable[CertificateStatus] = (),
    networks: Iterable[Network] = (),
    seen_here: Iterable[Problem] = (),
    wall_ns: int = 0,
) -> list[Finding]:
    """Return the findings of a swarm with these certificates and networks, including undecided ones.

    `seen_here`: see `route_findings`. `wall_ns`: the time that schedules and certificates follow, if the swarm's
    clock is ahead of it.
    """
    waits = waits_of(view)
    found = [*node_findings(view, waits), *report_findings(view, waits, now_ns), *tag_findings(view)]
    found += subnet_findings(networks, view.nodes())
    found += route_findings(view, certificates, seen_here, waits, wall_ns or now_ns)
    found += token_findings(view, wall_ns or now_ns)
    found += _about_data(view, wall_ns or now_ns)
    found += filter(
        None, (*heartbeat_findings(view), *loop_findings(view), *address_findings(view), delivery_finding(view))
    )
    # whoever is attached to a one-off task sees its failure
    for service in (each for each in view.services() if ONE_OFF.of(each.spec.labels) != "attached"):
        found += service_findings(view, service, waits, now_ns)
        found += member_findings(view, service, waits)
    by_key = {each.key: with_silence(view, _with_start(view, each), now_ns) for each in found}
    return sorted(explained(by_key.values()), key=_order)


def _order(finding: Finding) -> tuple[int, bool, str, str, str]:
    # that messages don't arrive is a remark on all the failures before it
    return SEVERITIES.index(finding.severity), finding.kind == NOTIFY, finding.kind, finding.subject, finding.subject_id


def _with_start(view: SwarmView, finding: Finding) -> Finding:
    """The ledger remembers the start when the first failed tasks are gone. The last resort is the last change."""
    known = [each for each in (finding.since_ns, noticed_at_ns(view, finding)) if each]
    owner = (view.service_named(finding.services[0]) if finding.services else None) or view.cluster()
    return replace(finding, since_ns=min(known, default=owner.meta.updated_at_ns if owner is not None else 0))


def _about_data(view: SwarmView, now_ns: int) -> Iterable[Finding]:
    yield from data_findings(view)
    yield from unprotected_findings(view)
    yield from drain_findings(view)
    yield from backup_findings(view, now_ns)
    yield from rehearsal_findings(view)
    yield from coverage_findings(view)
