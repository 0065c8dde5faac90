"""Groups findings under their causes, so that people get one entry and one message for each. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from shoal.core.routes.labels import routing_of
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.findings.cause import CAUSES
from shoal.model.objects import Service
from shoal.model.status import kinds
from shoal.model.status.finding import FAILURE, FOREVER_NS, Finding, Summary, listed

MAX_LISTED = 5


def explained(view: SwarmView, findings: Collection[Finding]) -> Iterator[Finding]:
    """Yield the findings. A failure has the key of its deepest cause, or else a summary of what follows from it."""
    # nobody hears of a failure that was accepted, so it must not hide others
    failures = [
        each
        for each in findings
        if each.cause and each.severity == FAILURE and not each.is_undecided and each.silenced_until_ns != FOREVER_NS
    ]
    by_owner: defaultdict[str, list[Finding]] = defaultdict(list)
    for each in failures:
        # a path belongs to every service at its ends
        owners = each.services if each.kind == kinds.PATH else (_owner(each),)
        for owner in owners:
            by_owner[owner].append(each)
    direct: dict[str, Finding] = {}
    for each in failures:
        # services may depend on each other
        if cause := next((one for one in _causes(view, each, by_owner) if _chain(one, direct)[-1] is not each), None):
            direct[each.key] = cause
    groups: defaultdict[str, list[Finding]] = defaultdict(list)
    for each in sorted(failures, key=lambda each: (len(_chain(each, direct)), each.kind, each.subject)):
        groups[_chain(each, direct)[-1].key].append(each)
    for each in findings:
        if each.key in direct:
            root = _chain(each, direct)[-1]
            until_ns = each.silenced_until_ns or root.silenced_until_ns
            yield replace(each, explained_by=root.key, silenced_until_ns=until_ns)
        else:
            yield _with_summary(view, *groups[each.key]) if each.key in groups else each


def _owner(finding: Finding) -> str:
    """Return the node's id, the service's name, or nothing for the swarm."""
    return finding.subject_id if finding.kind == kinds.NODE else " ".join(finding.services)


def _chain(finding: Finding, direct: Mapping[str, Finding]) -> list[Finding]:
    chain = [finding]
    while chain[-1].key in direct:
        chain.append(direct[chain[-1].key])
    return chain


def _causes(view: SwarmView, finding: Finding, by_owner: Mapping[str, list[Finding]]) -> Iterator[Finding]:
    row = CAUSES[finding.cause]
    for cause in row.explained_by:
        owners = (finding.down_node_id,) if cause is causes.NODE_DOWN else finding.services or ("",)
        yield from (each for owner in owners for each in by_owner.get(owner, ()) if each.cause == cause.name)
    if row in causes.OF_DEPENDENTS and (service := view.service_named(finding.subject)) is not None:
        for name, _ in DEPENDS_ON.of(service.spec.labels):
            yield from (each for each in by_owner.get(name, ()) if CAUSES[each.cause].visitors == causes.NO_ANSWER)


def _with_summary(view: SwarmView, root: Finding, *followers: Finding) -> Finding:
    # the first finding about a service is nearest to the cause
    nearest: dict[str, Finding] = {}
    for each in (each for each in followers if each.effect):
        nearest.setdefault(_owner(each), each)
    effects = [each.effect for each in nearest.values()]
    if len(effects) > MAX_LISTED:
        effects[MAX_LISTED:] = [f"and {len(effects) - MAX_LISTED} more"]
    steps = root.steps
    if ways := [step for each in followers if each.kind == kinds.DATA for step in each.steps if step.command]:
        # retiring a node brings no data back
        steps = (root.steps[0], *sorted(dict.fromkeys(ways), key=lambda step: step.loss))
    elif stalled := [each for each in followers if each.kind == kinds.UPDATE]:
        steps += tuple(each.steps[-1] for each in stalled)
    sentences = _for_visitors(view, (root, *followers))
    summary = Summary(
        visitors=listed(list(dict.fromkeys(filter(None, sentences.values()))), MAX_LISTED),
        effects=tuple(effects),
        steps=steps,
        outages=tuple(sentences),
    )
    # tasks that wait for their data during planned work are expected to
    of_tasks = (each.patience_ns for each in followers if each.kind == kinds.REPLICAS)
    is_wait = root.kind == kinds.DATA and root.may_pass
    return replace(root, summary=summary, patience_ns=next(of_tasks, 0) if is_wait else root.patience_ns)


def _for_visitors(view: SwarmView, findings: Collection[Finding]) -> dict[str, str]:
    """Return what visitors notice, by the services that fail or depend on one that does."""
    noticed = sorted(((CAUSES[each.cause].visitors, each.subject) for each in findings), key=_is_partial)
    sentences: dict[str, str] = {}
    for what, name in noticed:
        if what and (service := view.service_named(name)) is not None:
            sentences.setdefault(name, _about_site(service, what))
    down = (name for what, name in noticed if what == causes.NO_ANSWER and not sentences.get(name))
    for lost in filter(None, map(view.service_named, list(down))):
        stack, what = lost.spec.labels.get(NAMESPACE_LABEL), f"may fail without {lost.spec.name}"
        for other in view.services():
            labels = other.spec.labels
            if lost.spec.name in dict(DEPENDS_ON.of(labels)) or (stack and labels.get(NAMESPACE_LABEL) == stack):
                sentences.setdefault(other.spec.name, _about_site(other, what))
    return sentences


def _is_partial(noticed: tuple[str, str]) -> bool:
    return noticed[0] != causes.NO_ANSWER


def _about_site(service: Service, what: str) -> str:
    routing, endpoint = routing_of(service.spec.labels), service.spec.endpoint_spec
    sites = [str(address) for address in routing.ports] if routing is not None else []
    sites += [f"port {each.published_port}" for each in (endpoint.ports if endpoint else ()) if each.published_port]
    return f"{sites[0]} {what}" if sites else ""
