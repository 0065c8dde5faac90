"""Links findings that have one cause, so that people get one message. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from shoal.model.base import replace
from shoal.model.status.finding import FAILURE, FOREVER_NS, Finding
from shoal.model.status.kinds import CRASHES, DATA, REPLICAS, ROUTE, UPDATE


def explained(findings: Collection[Finding]) -> Iterator[Finding]:
    """Yield the findings, each with the key of its cause if people hear of that."""
    # nobody hears of a failure that was accepted, so it must not hide others
    causes = {
        each.key: each
        for each in findings
        if each.severity == FAILURE and not each.is_undecided and each.silenced_until_ns != FOREVER_NS
    }
    outages = {each.subject: each for each in causes.values() if each.kind in (REPLICAS, CRASHES)}
    waits = {each.subject: each for each in causes.values() if each.kind == DATA and each.may_pass}
    for each in findings:
        cause, outage, patience_ns = causes.get(each.explained_by), outages.get(each.subject), each.patience_ns
        lacks_tasks = each is outage and each.kind == REPLICAS
        if outage is not None and each.severity == FAILURE and (lacks_tasks or _follows_outage(each)):
            # the deepest cause is told: the node, else the data that tasks wait for, else the missing tasks
            cause = causes.get(outage.explained_by) or waits.get(each.subject, outage)
            patience_ns = outage.patience_ns
        if cause is None or cause is each:
            yield replace(each, explained_by="", patience_ns=patience_ns)
        else:
            until_ns = each.silenced_until_ns or cause.silenced_until_ns
            yield replace(each, explained_by=cause.key, silenced_until_ns=until_ns)


def _follows_outage(finding: Finding) -> bool:
    """Whether it is one more way of saying that tasks don't run: a route has none, or they wait."""
    return finding.kind in (ROUTE, UPDATE, DATA) and finding.may_pass and not finding.task_id
