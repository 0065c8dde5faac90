"""Decides which nodes fetch a copy of a needed image, so that it outlives any one host. Pure.

Say `web` runs on A, and only A has its image. The leader asks B, which could run `web`. B's disk is full, so it asks C.
Once two nodes list the image, its record goes.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.core.images.holders import has_image, present_holders
from shoal.core.services.constraint import may_run_on
from shoal.core.view import SwarmView
from shoal.language.image_reference import parse_reference
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.swarm_images import FailedCopy, MissingCopy
from shoal.model.findings import causes
from shoal.model.objects import Node, node_name
from shoal.model.records import RecordKind
from shoal.model.specs import ServiceSpec
from shoal.model.states import Availability, NodeState
from shoal.model.status.finding import Finding

MISSING_COPIES = RecordKind("missing-copies", MissingCopy)
COPIES = 2
# a transfer that takes longer is reported
OVERDUE_NS = 20 * SECOND_NS
FIRST_RETRY_NS, LAST_RETRY_NS = 15 * SECOND_NS, 900 * SECOND_NS


class NeededImage(NamedTuple):
    """An image of which there must be copies. `spec` is one that uses it, and `login` the newest for its registry."""

    name: str
    is_pulled: bool
    spec: ServiceSpec
    login: str = ""
    services: tuple[str, ...] = ()
    earlier_services: tuple[str, ...] = ()


def lacking_copies(nodes: Sequence[Node], images: Iterable[NeededImage]) -> list[NeededImage]:
    # spares most images a look at every node
    present = [node for node in nodes if node.status.state != NodeState.DOWN]
    counts = Counter(digest for node in present for digest in {image.digest for image in node.description.images})
    if len({node.description.platform for node in nodes}) == 1:
        counts.update(name for node in present for name in node.description.pulled_images or ())
    doubtful = (each for each in images if max(counts[each.name], counts[each.name.partition("@")[2]]) < COPIES)
    return [image for image in doubtful if _missing_count(nodes, image) > 0]


def _missing_count(nodes: Sequence[Node], image: NeededImage) -> int:
    present = [node for node in _useful_nodes(nodes, image) if node.status.state != NodeState.DOWN]
    return min(COPIES, len(present)) - len(present_holders(present, image.name))


def _useful_nodes(nodes: Sequence[Node], image: NeededImage) -> Sequence[Node]:
    """A node pulls the variant for its own platform, which only helps if the service may run on that platform."""
    if not image.is_pulled:
        return nodes
    platforms = {node.description.platform for node in nodes if may_run_on(image.spec, node)}
    return [node for node in nodes if node.description.platform in platforms] or nodes


def next_state(
    view: SwarmView, image: NeededImage, stored: MissingCopy | None, failed: Mapping[str, str], now_ns: int
) -> MissingCopy:
    """Return the record of an image that lacks copies. `failed`: the reasons that nodes have given since, by node."""
    nodes, state = list(view.nodes()), stored or MissingCopy(since_ns=now_ns)
    login_digest = hashlib.sha256(image.login.encode()).hexdigest()[:16]
    failures = dict(state.failures) if login_digest == state.login_digest else {}
    for node_id in failed.keys() & set(state.asked):
        failures[node_id] = _failure_after(failures.get(node_id), failed[node_id], now_ns)
    candidates = [node.id for node in _candidates(view, nodes, image)]
    failures = {node_id: failure for node_id, failure in failures.items() if node_id in candidates}
    fetching = [node_id for node_id in state.asked if node_id in candidates and node_id not in failed]
    untried = [node_id for node_id in candidates if node_id not in failures]
    retried = [node_id for node_id, failure in failures.items() if failure.retry_at_ns <= now_ns]
    asked = tuple(dict.fromkeys((*fetching, *untried, *retried)))[: _missing_count(nodes, image)]
    return MissingCopy(
        since_ns=state.since_ns,
        is_pulled=image.is_pulled,
        services=image.services,
        earlier_services=image.earlier_services,
        asked=asked,
        failures=failures,
        login_digest=login_digest,
        is_overdue=state.is_overdue or not asked or now_ns >= state.since_ns + OVERDUE_NS,
    )


def _failure_after(before: FailedCopy | None, reason: str, now_ns: int) -> FailedCopy:
    count = before.count + 1 if before is not None else 1
    pause_ns = min(FIRST_RETRY_NS * 2 ** min(count - 1, 10), LAST_RETRY_NS)
    return FailedCopy(reason=reason, retry_at_ns=now_ns + pause_ns, count=count)


def _candidates(view: SwarmView, nodes: Sequence[Node], image: NeededImage) -> list[Node]:
    """Return the nodes that could fetch an image, the best first."""
    if not image.is_pulled and not present_holders(nodes, image.name):
        return []
    services = filter(None, map(view.service_named, image.services))
    # these need the image anyway
    with_tasks = {task.node_id for service in services for task in view.tasks_of_service(service.id) if task.is_wanted}

    def rank(node: Node) -> tuple[bool, bool, bool, bool, int]:
        is_drained = node.spec.availability == Availability.DRAIN
        may_run = may_run_on(image.spec, node)
        return is_drained, node.id not in with_tasks, not may_run, node.manager_status is None, node.number

    ready = (node for node in _useful_nodes(nodes, image) if node.status.state == NodeState.READY)
    return sorted((node for node in ready if not has_image(node, image.name)), key=rank)


def next_look_ns(state: MissingCopy, now_ns: int) -> int | None:
    times_ns = (state.since_ns + OVERDUE_NS, *(failure.retry_at_ns for failure in state.failures.values()))
    return min((time_ns for time_ns in times_ns if time_ns > now_ns), default=None)


def login_for(node: Node, image: NeededImage) -> str:
    """A worker that can't run the service gets no login. It borrows a private image from another node."""
    return image.login if node.manager_status is not None or may_run_on(image.spec, node) else ""


def is_asked_for(view: SwarmView, node_id: str, image: str) -> bool:
    """Whether a node is to fetch an image, given by its name or its digest."""
    states = MISSING_COPIES.all(view).items()
    return any(node_id in state.asked and image in (name, name.partition("@")[2]) for name, state in states)


def images_only_on(view: SwarmView, node: Node) -> dict[str, MissingCopy]:
    """Return the records of the live images that no other node has, by the names of their services."""
    others = [other for other in view.nodes() if other.id != node.id]
    states = MISSING_COPIES.all(view).items()
    return {service: state for name, state in states if not present_holders(others, name) for service in state.services}


def copy_findings(view: SwarmView) -> Iterator[Finding]:
    for name, state in MISSING_COPIES.all(view).items():
        holders = present_holders(view.nodes(), name)
        if not state.is_overdue or len(holders) >= COPIES or not (state.services or state.earlier_services):
            continue
        users = ", ".join(state.services) or f"the rollback of {', '.join(state.earlier_services)}"
        finding = causes.SINGLE_COPY.about(
            name,
            state.since_ns,
            services=state.services or state.earlier_services,
            holder=f"only node {node_name(holders[0], holders[0].id)}" if holders else "no node that is up",
            image=parse_reference(name).familiar_name,
            users=users,
            why=_reasons(view, state),
        )
        yield replace(finding, subject=finding.services[0])


def _reasons(view: SwarmView, state: MissingCopy) -> str:
    reasons = {node_id: f"couldn't take it ({failure.reason})" for node_id, failure in state.failures.items()}
    reasons = dict.fromkeys(state.asked, "is still fetching it") | reasons
    if not reasons:
        return "it can't be copied"
    return "; ".join(f"{node_name(view.node(node_id), node_id)} {reason}" for node_id, reason in reasons.items())
