"""Tells the team about a failover: when it will come, and afterwards what it has cost. Pure.

The old node keeps the writes that were lost. That data goes a week after the node has returned and somebody has
accepted the finding, since only then has the team had a chance to get it.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.copies.dead_pools import has_dead_pool, has_lost_data
from shoal.core.data.standby.copies import standbys_of
from shoal.core.data.standby.leases import failover_after_ns, is_failing_over, reason_to_await_person
from shoal.core.status.silences import accepted_at_ns, plan_end_of_acceptance
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS, moment_text
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.objects import Node, node_name
from shoal.model.status import kinds
from shoal.model.status.finding import Finding, listed
from shoal.model.status.remedies import RemedyStep, as_prose
from shoal.model.volumes.standby import PAST_FAILOVERS, RENEWALS, STANDBYS, PastFailover

OLD_DATA_KEPT_NS = 7 * 24 * 3600 * SECOND_NS
SHORT_ID_LENGTH = 8
_OF_LOST_NODE = (causes.NODE_DOWN.name, causes.FAILING_POOL.name)


def failover_findings(view: SwarmView) -> Iterator[Finding]:
    return (_finding(view, failover) for failover in PAST_FAILOVERS.all(view).values())


def _finding(view: SwarmView, failover: PastFailover) -> Finding:
    first = moment_text(failover.lost_from_ns)
    # a text shows whole seconds, and must not end the period early
    last = moment_text(failover.lost_until_ns + SECOND_NS - 1)
    has_old_data = view.node(failover.source_id) is not None
    exports = [_export_step(failover, source) for source in sorted(failover.ranks) if has_old_data]
    accept = shlex.join(["shoal", "finding", "accept", "failover", failover.source_name])
    steps = [RemedyStep(f"bring {failover.source_name} back")] if has_old_data and not failover.returned_at_ns else []
    steps += [*exports, RemedyStep("then let it go in a week with" if has_old_data else "accept that with", accept)]
    return causes.LOST_WRITES.about(
        failover.source_name,
        failover.done_at_ns,
        what=listed(failover.services or sorted(failover.ranks)),
        target=failover.target_name,
        period=f"from {first} to {last}" if failover.lost_until_ns else f"after {first}",
        advice=steps,
        failover_id=failover.id,
        has_exact_start=True,
    )


def _export_step(failover: PastFailover, source: str) -> RemedyStep:
    short_id = failover.id[:SHORT_ID_LENGTH]
    file_name = f"{source.rstrip('/').rpartition('/')[2]}-{short_id}.tar"
    command = ["shoal", "volume", "export", "--failover", short_id, "-o", file_name, source]
    return RemedyStep("get the old data with", shlex.join(command))


def unaccepted_failovers(view: SwarmView) -> list[PastFailover]:
    return [each for each in PAST_FAILOVERS.all(view).values() if not accepted_at_ns(view, _finding(view, each))]


def removal_due_ns(view: SwarmView, failover: PastFailover) -> int | None:
    """Return when a failover's record and its old data go; None while that waits for the node or for a person."""
    accepted_ns = accepted_at_ns(view, _finding(view, failover))
    if accepted_ns and view.node(failover.source_id) is None:
        return accepted_ns
    if not accepted_ns or not failover.returned_at_ns:
        return None
    return max(accepted_ns, failover.returned_at_ns) + OLD_DATA_KEPT_NS


def plan_forgetting(view: SwarmView, failover: PastFailover) -> list[Action]:
    return [PAST_FAILOVERS.remove(view, failover.id), plan_end_of_acceptance(view, _finding(view, failover))]


def with_outlooks(view: SwarmView, findings: Iterable[Finding], now_ns: int) -> list[Finding]:
    """Let the findings about a lost node say when its data fails over, or why it doesn't."""
    found = list(findings)
    with_copies = {standby.node_id for standby in STANDBYS.all(view).values() if standby.standby_id}
    for node in filter(None, map(view.node, sorted(with_copies))):
        if has_lost_data(view, node.id) and standbys_of(view, node.id):
            outlook = _outlook(view, node, now_ns)
            found = [
                _with_outlook(view, each, node, outlook) if _is_about(view, each, node) else each for each in found
            ]
    return found


def _is_about(view: SwarmView, finding: Finding, node: Node) -> bool:
    if finding.cause == causes.AWAITED_DATA.name:
        return finding.down_node_id == node.id
    is_of_dead_disk = finding.kind == kinds.DISK and has_dead_pool(view, node.id)
    return finding.subject == node_name(node, node.id) and (finding.cause in _OF_LOST_NODE or is_of_dead_disk)


def _with_outlook(view: SwarmView, finding: Finding, node: Node, outlook: str) -> Finding:
    steps = finding.steps
    # the tasks of a node that is down wait, and their findings have this step
    if not is_down(node):
        command = shlex.join(["shoal", "node", "failover", node_reference(view, node)])
        steps += (RemedyStep("or go on from its standby copies, without the last writes:", command),)
    text = f"{finding.text}; {outlook}" if outlook else finding.text
    return replace(finding, text=text, steps=steps, remedy=as_prose(steps))


def _outlook(view: SwarmView, node: Node, now_ns: int) -> str:
    name, renewal = node_name(node, node.id), RENEWALS.get(view, node.id)
    if is_failing_over(view, node.id):
        return f"the data of {name} is being failed over"
    if not failover_after_ns(view):
        return ""
    if reason := reason_to_await_person(view, node, now_ns) or (renewal.obstacle if renewal is not None else ""):
        return f"the data of {name} won't fail over by itself: {reason}"
    moment = f" at {moment_text(renewal.failover_at_ns)}" if renewal is not None and renewal.failover_at_ns else ""
    return f"the data of {name} fails over by itself{moment}, unless its lease is renewed before"
