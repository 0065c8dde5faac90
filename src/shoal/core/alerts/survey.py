"""The one list of alerts, which `shoal status` shows and notifications follow. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.alerts.alert import Alert
from shoal.core.alerts.backups import backup_alerts
from shoal.core.alerts.data import data_alerts
from shoal.core.alerts.nodes import node_alerts
from shoal.core.alerts.routes import route_alerts
from shoal.core.alerts.services import service_alerts
from shoal.core.alerts.tags import tag_alerts
from shoal.core.routes.findings import CertificateStatus
from shoal.core.view import SwarmView


def find_alerts(view: SwarmView, now_ns: int, certificates: Iterable[CertificateStatus] = ()) -> list[Alert]:
    """Return the alerts of a swarm whose routes have these certificates, including undecided ones."""
    found = [*node_alerts(view), *tag_alerts(view), *backup_alerts(view, now_ns)]
    found += route_alerts(view, certificates, now_ns)
    for service in view.services():
        found += service_alerts(view, service, now_ns)
        found += data_alerts(view, service)
    return sorted(found, key=lambda alert: (alert.kind, alert.subject, alert.subject_id))
