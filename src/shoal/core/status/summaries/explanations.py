"""Groups findings under their causes, so that people get one entry and one message for each. Pure.

One fault shows in many places. If the node with a database's volume goes down, there are findings about the node, the
data and the missing task. The last two get the key of the first in `explained_by`, and the first gets a summary of its
effects. The table in `model/findings/causes.py` says which cause can explain which.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from shoal.core.settings.service import DEPENDS_ON
from shoal.core.status.summaries.visitors import Visitors
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.findings.cause import CAUSES
from shoal.model.status import kinds
from shoal.model.status.finding import FAILURE, FOREVER_NS, Finding, Summary, listed
from shoal.model.status.remedies import RemedyStep

MAX_LISTED = 5


def explained(view: SwarmView, findings: Collection[Finding]) -> Iterator[Finding]:
    """Yield the findings. A failure has the key of its deepest cause, or else a summary of what follows from it."""
    failures = list(filter(_is_open_failure, findings))
    direct = _direct_causes(view, failures)
    # by the key of the deepest cause, which comes first in its group
    groups: defaultdict[str, list[Finding]] = defaultdict(list)
    for failure in sorted(failures, key=lambda failure: (len(_chain(failure, direct)), failure.kind, failure.subject)):
        root = _chain(failure, direct)[-1]
        groups[root.key].append(failure)
    visitors = Visitors(view)
    for finding in findings:
        if finding.key in direct:
            root = _chain(finding, direct)[-1]
            until_ns = finding.silenced_until_ns or root.silenced_until_ns
            yield replace(finding, explained_by=root.key, silenced_until_ns=until_ns)
        elif finding.key in groups:
            yield _with_summary(visitors, *groups[finding.key])
        else:
            yield finding


def _is_open_failure(finding: Finding) -> bool:
    # nobody hears of a failure that was accepted, so it must not hide others
    is_accepted = finding.silenced_until_ns == FOREVER_NS
    return bool(finding.cause) and finding.severity == FAILURE and not finding.is_undecided and not is_accepted


def _direct_causes(view: SwarmView, failures: list[Finding]) -> dict[str, Finding]:
    """Return the nearest cause of each failure that has one, by the failure's key."""
    by_owner: defaultdict[str, list[Finding]] = defaultdict(list)
    for failure in failures:
        # a path belongs to every service at its ends
        owners = failure.services if failure.kind == kinds.PATH else (_owner(failure),)
        for owner in owners:
            by_owner[owner].append(failure)
    direct: dict[str, Finding] = {}
    for failure in failures:
        for cause in _causes(view, failure, by_owner):
            # services may depend on each other
            would_form_cycle = _chain(cause, direct)[-1] is failure
            if not would_form_cycle:
                direct[failure.key] = cause
                break
    return direct


def _owner(finding: Finding) -> str:
    """Return the node's id, the service's name, or nothing for the swarm."""
    return finding.subject_id if finding.kind == kinds.NODE else " ".join(finding.services)


def _chain(finding: Finding, direct: Mapping[str, Finding]) -> list[Finding]:
    """Return a finding, its cause, the cause of that, and so on."""
    chain = [finding]
    while chain[-1].key in direct:
        chain.append(direct[chain[-1].key])
    return chain


def _causes(view: SwarmView, finding: Finding, by_owner: Mapping[str, list[Finding]]) -> Iterator[Finding]:
    """Yield the failures that could explain a finding: those that its row names, then outages of its dependencies."""
    row = CAUSES[finding.cause]
    for cause in row.explained_by:
        owners = (finding.down_node_id,) if cause is causes.NODE_DOWN else finding.services or ("",)
        yield from (failure for owner in owners for failure in by_owner.get(owner, ()) if failure.cause == cause.name)
    if row in causes.OF_DEPENDENTS and (service := view.service_named(finding.subject)) is not None:
        for name, _ in DEPENDS_ON.of(service.spec.labels):
            yield from (
                failure for failure in by_owner.get(name, ()) if CAUSES[failure.cause].visitors == causes.NO_ANSWER
            )


def _with_summary(visitors: Visitors, root: Finding, *followers: Finding) -> Finding:
    """Return a cause with what visitors notice, its other effects, and the steps that end them all."""
    # the first finding about a service is nearest to the cause
    nearest: dict[str, Finding] = {}
    for follower in followers:
        if follower.effect:
            nearest.setdefault(_owner(follower), follower)
    effects = [follower.effect for follower in nearest.values()]
    if len(effects) > MAX_LISTED:
        effects[MAX_LISTED:] = [f"and {len(effects) - MAX_LISTED} more"]
    sentences = visitors.notice((root, *followers))
    summary = Summary(
        visitors=listed(list(dict.fromkeys(filter(None, sentences.values()))), MAX_LISTED),
        effects=tuple(effects),
        steps=_steps_for_group(root, followers),
        outages=tuple(sentences),
    )
    patience_ns = root.patience_ns
    if root.kind == kinds.DATA and root.may_pass:
        # tasks that wait for their data during planned work are expected to
        patience_ns = next((follower.patience_ns for follower in followers if follower.kind == kinds.REPLICAS), 0)
    return replace(root, summary=summary, patience_ns=patience_ns)


def _steps_for_group(root: Finding, followers: Collection[Finding]) -> tuple[RemedyStep, ...]:
    data_steps: list[RemedyStep] = []
    update_steps: list[RemedyStep] = []
    for follower in followers:
        if follower.kind == kinds.DATA:
            data_steps += [step for step in follower.steps if step.command]
        elif follower.kind == kinds.UPDATE:
            update_steps.append(follower.steps[-1])
    if data_steps:
        # these replace the cause's later steps, since retiring a node brings no data back
        least_loss_first = sorted(dict.fromkeys(data_steps), key=lambda step: step.loss)
        return (root.steps[0], *least_loss_first)
    return (*root.steps, *update_steps)
