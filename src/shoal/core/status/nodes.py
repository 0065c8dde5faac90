"""Finds what is wrong with nodes: some are down, the quorum is at risk, or a disk is nearly full. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.data.texts import node_name
from shoal.core.status.finding import Finding, undecided
from shoal.core.status.kinds import DISK, NODE, QUORUM
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.objects import Node
from shoal.model.records import RecordKind
from shoal.model.states import Availability, NodeState
from shoal.model.upkeep import DiskReport

# by node id, only of those whose disks are nearly full
FULL_DISKS = RecordKind("full-disk", DiskReport)


def node_findings(view: SwarmView) -> Iterator[Finding]:
    disks = FULL_DISKS.all(view)
    for node in view.nodes():
        name = node_name(node, node.id)
        if node.status.state == NodeState.UNKNOWN:
            yield undecided(NODE, node.id)
        # a node is drained before it is switched off on purpose
        elif is_down(node) and node.spec.availability != Availability.DRAIN:
            yield Finding(
                kind=NODE,
                subject_id=node.id,
                subject=name,
                text=f"node {name} is down: {node.status.message or 'it does not answer'}",
                remedy=f"start its host and shoald, or retire it with `shoal node update --availability drain {name}`",
                over_text=f"node {name} is no longer missing",
                may_pass=True,
            )
        if node.id in disks:
            yield Finding(
                kind=DISK,
                subject_id=node.id,
                subject=name,
                text=f"a disk of node {name} is nearly full: {disks[node.id].text}",
                remedy="see `shoal system df` on that node; remove what isn't needed, or enlarge the disk",
                over_text=f"the disks of node {name} have space again",
            )
    yield from _quorum([node for node in view.nodes() if node.manager_status is not None])


def _quorum(managers: list[Node]) -> Iterator[Finding]:
    """A swarm of one or two managers never has one to spare. That is its owner's choice, and no alert."""
    down = sorted(node_name(node, node.id) for node in managers if is_down(node))
    if down and len(managers) - len(down) <= len(managers) // 2 + 1:
        yield Finding(
            kind=QUORUM,
            subject_id="",
            subject="swarm",
            text=f"one more failure would cost the majority: {len(managers) - len(down)} of {len(managers)} managers "
            f"are up, without {', '.join(down)}",
            remedy="bring the missing managers back, or demote them and promote other nodes",
            over_text="the majority of managers is no longer at risk",
            may_pass=True,
        )
    elif any(node.status.state == NodeState.UNKNOWN for node in managers):
        yield undecided(QUORUM, "")


def no_leader() -> Finding:
    """Return the alert that only a manager without a leader can show, and nobody can send."""
    return Finding(
        kind=QUORUM,
        subject_id="leader",
        subject="swarm",
        text="the swarm has no leader: tasks continue, but nothing is repaired, and this list may be outdated",
        remedy="start more than half of the managers; `shoal doctor` shows which can be reached",
    )
