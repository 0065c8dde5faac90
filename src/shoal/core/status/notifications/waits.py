"""How long things may take before they count as failures. All times follow `--notify-after`. Pure.

With `--notify-after 1m`, planned work may take four minutes, work is overdue after three, a service has recovered from
a crash after five, and nodes are checked every 15 seconds.
"""

from __future__ import annotations

from shoal.core.status.notifications.settings import after_ns_of
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct

# However short the setting is, a host needs time to reboot, and a task to be restarted.
MIN_PLANNED_NS = 45 * SECOND_NS
MIN_OVERDUE_NS = 15 * SECOND_NS
MIN_STABLE_NS, MAX_STABLE_NS = 20 * SECOND_NS, 300 * SECOND_NS
MIN_CHECK_NS, MAX_CHECK_NS = SECOND_NS, 15 * SECOND_NS


class Waits(Struct):
    """The waiting times of one swarm.

    Attributes:
        planned_ns: for an interruption by a reboot, a release, a move or a backup.
        overdue_ns: for work that should have been done by now.
        stable_ns: how long a service must run after a crash to count as recovered.
        check_ns: between two checks of a node.
    """

    after_ns: int
    planned_ns: int
    overdue_ns: int
    stable_ns: int
    check_ns: int


def waits_of(view: SwarmView) -> Waits:
    after_ns = after_ns_of(view.cluster())
    return Waits(
        after_ns=after_ns,
        planned_ns=max(4 * after_ns, MIN_PLANNED_NS),
        overdue_ns=max(3 * after_ns, MIN_OVERDUE_NS),
        stable_ns=min(max(5 * after_ns, MIN_STABLE_NS), MAX_STABLE_NS),
        check_ns=min(max(after_ns // 4, MIN_CHECK_NS), MAX_CHECK_NS),
    )
