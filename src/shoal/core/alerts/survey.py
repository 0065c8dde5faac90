"""The one list of alerts, which `shoal status` shows and notifications follow. Pure."""

from __future__ import annotations

from shoal.core.alerts.alert import Alert
from shoal.core.alerts.backups import backup_alerts
from shoal.core.alerts.nodes import node_alerts
from shoal.core.alerts.services import service_alerts
from shoal.core.alerts.tags import tag_alerts
from shoal.core.view import SwarmView


def find_alerts(view: SwarmView, now_ns: int) -> list[Alert]:
    """Return the alerts of a swarm, including undecided ones."""
    found = [*node_alerts(view), *tag_alerts(view), *backup_alerts(view, now_ns)]
    for service in view.services():
        found += service_alerts(view, service, now_ns)
    return sorted(found, key=lambda alert: (alert.kind, alert.subject, alert.subject_id))
