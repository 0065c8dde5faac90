"""The notifications that a manager sends directly while there is no leader to store them. Pure.

If two of three managers fail, nothing can be written, not even a notification. So the third calls the webhook itself.
It waits longer if a manager was shut down on purpose, as for a reboot.
"""

from __future__ import annotations

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.status.nodes import no_leader
from shoal.core.status.notifications.ledger import RAISED, RESOLVED, Notification
from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.silences import with_silence
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.objects import node_name

# an election on busy hosts may take several attempts
MIN_LEADERLESS_NS = 10 * SECOND_NS


def majority_notification(
    view: SwarmView, raft_id: int, has_leader: bool, since_ns: int, lasted_ns: int
) -> Notification | None:
    """Return the message that a manager has lost its leader, or has one again; None if it is too early for it."""
    waits = waits_of(view)
    finding = with_silence(view, no_leader(view, since_ns), since_ns + lasted_ns)
    managers = {node.manager_status.raft_id: node for node in view.nodes() if node.manager_status is not None}
    name = node_name(managers.get(raft_id), f"{raft_id:x}")
    if has_leader:
        state, text, remedy, wait_ns = RESOLVED, f"manager {name} has a leader again", "", waits.after_ns
    else:
        state, remedy = RAISED, finding.remedy
        # it names itself, since it may be the one that is cut off
        text = (
            f"manager {name} has lost the majority of the managers. Unless it is only cut off from them, {finding.text}"
        )
        is_planned = any(map(shutdown_stage, managers.values()))
        if is_planned:
            wait_ns = waits.planned_ns
        else:
            wait_ns = max(waits.after_ns, MIN_LEADERLESS_NS)
    if lasted_ns < wait_ns or (finding.silenced_until_ns and not has_leader):
        return None
    id_ = f"{since_ns:020d}-{raft_id:x}"
    return Notification(id=id_, state=state, kind=finding.kind, subject=name, text=text, remedy=remedy, at_ns=since_ns)
