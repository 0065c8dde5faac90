"""Decides whether a manager must tell people about its disk by itself. Pure.

A notification is normally stored before it is sent. If the disk of the only manager is full, nothing can be stored, so
that manager calls the webhook directly.
"""

from __future__ import annotations

from shoal.core.cluster.recovery import is_rehearsal
from shoal.core.status.nodes import disk_fault_finding
from shoal.core.status.notifications.ledger import RAISED, Notification, told_findings
from shoal.core.status.notifications.settings import settings_of
from shoal.core.status.silences import with_silence
from shoal.core.view import SwarmView
from shoal.model.monitoring import DiskFault

# with fewer, every write needs every manager's disk
MANAGERS_WITH_A_SPARE = 3


def unrecorded_disk_notification(
    view: SwarmView, raft_id: int, fault: DiskFault, has_other_leader: bool, now_ns: int
) -> Notification | None:
    """Return the message about this manager's fault; None if the swarm tells people, or nobody is to be told."""
    managers = {node.manager_status.raft_id: node for node in view.nodes() if node.manager_status is not None}
    can_others_record = has_other_leader and len(managers) >= MANAGERS_WITH_A_SPARE
    if can_others_record or raft_id not in managers or settings_of(view.cluster()) is None or is_rehearsal(view):
        return None
    finding = with_silence(view, disk_fault_finding(view, managers[raft_id], fault, now_ns), now_ns)
    if not finding.needs_person or any(told.key == finding.key for told in told_findings(view)):
        return None
    return Notification(
        id=f"{now_ns:020d}-{raft_id:x}-disk",
        state=RAISED,
        kind=finding.kind,
        subject=finding.subject,
        text=finding.text,
        remedy=finding.remedy,
        steps=finding.steps,
        at_ns=now_ns,
    )
