"""Derives the list of findings from the state of a swarm. Pure.

Each topic and each service is examined separately. If examining one service raises an error, that becomes a finding,
and the others are still reported. An undecided finding means "can't tell now": it neither raises an alert nor resolves
one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, partial

from shoal.core.cluster.clones import clone_findings
from shoal.core.confinement import UNCONFINED, Confinement, public_reason
from shoal.core.data.backups.coverage import coverage_findings
from shoal.core.data.backups.findings import backup_findings, rehearsal_findings
from shoal.core.data.backups.gaps import unprotected_findings
from shoal.core.data.backups.recipe_keys import exposed_key_findings
from shoal.core.data.backups.subjects import SecretsView
from shoal.core.data.standby.findings import standby_findings
from shoal.core.data.volumes.findings import data_findings
from shoal.core.data.volumes.moves.drain import drain_findings
from shoal.core.deployments.findings import deployment_findings, with_accepted_runs, with_their_deployments
from shoal.core.deployments.unreadable_schedules import schedule_findings, swarm_schedule_findings
from shoal.core.images.copies import copy_findings
from shoal.core.project_files.findings import repository_findings
from shoal.core.routes.findings import CertificateStatus
from shoal.core.schedule.proposals import Proposals
from shoal.core.settings.service import ONE_OFF
from shoal.core.status.auto_update import tag_findings
from shoal.core.status.exposed_ports import exposure_findings
from shoal.core.status.failovers import failover_findings, with_outlooks
from shoal.core.status.floating_address import address_findings
from shoal.core.status.hidden_sites import hidden_site_findings
from shoal.core.status.loops import MAX_OBJECTS_PER_LOOP, loop_finding, loop_findings
from shoal.core.status.members import member_findings
from shoal.core.status.moves import move_findings
from shoal.core.status.nodes import node_findings
from shoal.core.status.notifications.heartbeat import heartbeat_findings
from shoal.core.status.notifications.ledger import delivery_finding, noticed_at_ns, told_findings
from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.paths import intermediary_findings, link_findings
from shoal.core.status.planned import is_maintained
from shoal.core.status.reports import report_findings
from shoal.core.status.routes import route_findings
from shoal.core.status.services import service_findings
from shoal.core.status.silences import lowered_for_previews, with_silence
from shoal.core.status.spread import spread_findings
from shoal.core.status.subnets import subnet_findings
from shoal.core.status.summaries.explanations import explained
from shoal.core.status.tokens import token_findings
from shoal.core.status.unlisted_proxies import unlisted_proxy_findings
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.monitoring import Problem
from shoal.model.objects import Network
from shoal.model.status.finding import SEVERITIES, Finding, undecided
from shoal.model.status.kinds import NOTIFY

SURVEY_LOOP = "alerts"


def survey(
    view: SecretsView,
    now_ns: int,
    certificates: Iterable[CertificateStatus] = (),
    networks: Iterable[Network] = (),
    seen_here: Iterable[Problem] = (),
    wall_ns: int = 0,
    confinement: Confinement = UNCONFINED,
) -> list[Finding]:
    """Return the findings of a swarm with these certificates and networks, including undecided ones.

    `seen_here`: see `route_findings`. `wall_ns`: the time that schedules and certificates follow, if the swarm's
    clock is ahead of it.
    """
    waits, wall_ns = waits_of(view), wall_ns or now_ns
    topics: dict[str, Callable[[], Iterable[Finding | None]]] = {
        "nodes": lambda: node_findings(view, waits),
        "the nodes' reports": lambda: report_findings(view, waits, now_ns),
        "links": lambda: (*link_findings(view), *intermediary_findings(view)),
        "clones": lambda: clone_findings(view),
        "image tags": lambda: tag_findings(view),
        "copies of images": lambda: copy_findings(view),
        "subnets": lambda: subnet_findings(networks, view.nodes()),
        "routes": lambda: route_findings(view, certificates, seen_here, waits, wall_ns),
        "unlisted proxies": lambda: unlisted_proxy_findings(view),
        "proxies": lambda: hidden_site_findings(view),
        "deployments": lambda: deployment_findings(view),
        "tokens": lambda: token_findings(view, wall_ns),
        "volumes": lambda: data_findings(view, wall_ns),
        "data without backups": lambda: (*unprotected_findings(view), *exposed_key_findings(view)),
        "drains": lambda: drain_findings(view),
        "moves": lambda: move_findings(view, now_ns),
        "standby copies": lambda: (*standby_findings(view, now_ns), *failover_findings(view)),
        "backups": lambda: backup_findings(view, wall_ns),
        "the swarm's schedule": lambda: swarm_schedule_findings(view),
        "rehearsals": lambda: rehearsal_findings(view),
        "ended backups": lambda: coverage_findings(view),
        "the heartbeat": lambda: heartbeat_findings(view),
        "loops": lambda: loop_findings(view),
        "the floating address": lambda: address_findings(view),
        "notifications": lambda: [delivery_finding(view)],
    }
    found: list[Finding] = []
    for topic, examine in topics.items():
        with confinement.to(topic):
            found += filter(None, examine())
    # it reads the state of every backup, and each service that lacks a task asks for it
    has_maintenance = cache(partial(is_maintained, view))
    proposals = Proposals(view, now_ns)
    for service in view.services():
        with confinement.to(service.id):
            # whoever is attached to a one-off task sees its failure
            if ONE_OFF.of(service.spec.labels) != "attached":
                found += service_findings(view, service, waits, now_ns, has_maintenance)
                found += member_findings(view, service, waits)
                found += spread_findings(view, service, proposals, now_ns)
                found += exposure_findings(service)
                found += repository_findings(view, service)
                found += schedule_findings(service)
    return _arranged(view, found, now_ns, confinement)


def _arranged(view: SecretsView, found: list[Finding], now_ns: int, confinement: Confinement) -> list[Finding]:
    """Return each finding once, with its start, its silence and its cause, and the most severe first."""
    with confinement.to("deployments"):
        found = with_their_deployments(view, with_accepted_runs(view, found))
    with confinement.to("failovers"):
        found = with_outlooks(view, found, now_ns)
    found = [lowered_for_previews(view, finding) for finding in found]
    if confinement.errors:
        found = [*_about_unexamined(view, confinement.errors), *found]
    by_key = {finding.key: with_silence(view, _with_start(view, finding), now_ns) for finding in found}
    found = list(by_key.values())
    with confinement.to("causes"):
        found = list(explained(view, found))
    return sorted(found, key=_order)


def _order(finding: Finding) -> tuple[int, bool, str, str, str]:
    # that messages don't arrive is a remark on all the failures before it
    return SEVERITIES.index(finding.severity), finding.kind == NOTIFY, finding.kind, finding.subject, finding.subject_id


def _with_start(view: SwarmView, finding: Finding) -> Finding:
    """The ledger remembers the start when the first failed tasks are gone. The last resort is the last change."""
    known = [time_ns for time_ns in (finding.since_ns, noticed_at_ns(view, finding)) if time_ns]
    owner = (view.service_named(finding.services[0]) if finding.services else None) or view.cluster()
    return replace(finding, since_ns=min(known, default=owner.meta.updated_at_ns if owner is not None else 0))


def _about_unexamined(view: SwarmView, errors: Mapping[str, Exception]) -> Iterator[Finding]:
    """Report the services and topics that could not be examined, and keep their alerts from counting as resolved."""
    names = {service.spec.name for service in map(view.service, errors) if service is not None}
    has_topics = len(names) < len(errors)
    for told in told_findings(view):
        if has_topics or not names.isdisjoint(told.services):
            yield undecided(told.kind, told.subject_id)
    for object_id in sorted(errors)[:MAX_OBJECTS_PER_LOOP]:
        yield loop_finding(view, SURVEY_LOOP, object_id, public_reason(errors[object_id]))
