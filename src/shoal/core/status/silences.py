"""Findings that people have silenced for a time or accepted for good. Pure.

A silence covers a kind and a subject, such as `replicas` of `web`, even if the finding begins later. An acceptance
covers only the findings that exist now: if an accepted risk becomes a failure, people are told.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.settings.service import PREVIEW
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument, NotFound
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.objects import node_name
from shoal.model.records import RecordKind
from shoal.model.status import kinds
from shoal.model.status.finding import FAILURE, FOREVER_NS, RISK, Finding, listed
from shoal.model.status.kinds import KINDS

MAX_SILENCES = 1000
MAX_SILENCE_NS = 365 * 24 * 3600 * SECOND_NS
# a node that is down matters even if only previews run on it, and so does a backup that somebody has set up
_OF_SERVICES = frozenset(
    {
        kinds.RELEASE, kinds.REPLICAS, kinds.CRASHES, kinds.UPDATE, kinds.JOB, kinds.REGISTRY, kinds.MEMBERS,
        kinds.PRIMARY, kinds.ROUTE, kinds.CERTIFICATE, kinds.DATA,
    }
)  # fmt: skip


class Silence(Struct):
    """`until_ns` is `FOREVER_NS` for an acceptance."""

    kind: str
    subject: str
    until_ns: int


SILENCES = RecordKind("silence", Silence)


def _silence_key(kind: str, subject: str) -> str:
    return f"silenced/{kind}/{subject}"


def _acceptance_key(finding: Finding) -> str:
    """Accepting a risk accepts no failure, and accepting one failed release doesn't accept the next."""
    return f"accepted/{finding.key}/{finding.severity}/{finding.occurrence}"


def lowered_for_previews(view: SwarmView, finding: Finding) -> Finding:
    """Return a failure as a risk if it affects only previews."""
    if finding.severity != FAILURE or finding.kind not in _OF_SERVICES or not finding.services:
        return finding
    are_previews = all(
        service and PREVIEW.of(service.spec.labels) for service in map(view.service_named, finding.services)
    )
    return replace(finding, severity=RISK, fails_doctor=False) if are_previews else finding


def with_silence(view: SwarmView, finding: Finding, now_ns: int) -> Finding:
    silence = SILENCES.get(view, _acceptance_key(finding)) or SILENCES.get(
        view, _silence_key(finding.kind, finding.subject)
    )
    if silence is None or silence.until_ns <= now_ns:
        return finding
    return replace(finding, silenced_until_ns=silence.until_ns)


def accepted_at_ns(view: SwarmView, finding: Finding) -> int:
    """Return 0 unless somebody has accepted a finding."""
    return SILENCES.created_at_ns(view, _acceptance_key(finding))


def plan_end_of_acceptance(view: SwarmView, finding: Finding) -> Action:
    return SILENCES.remove(view, _acceptance_key(finding))


def plan_silence(
    view: SwarmView, findings: Iterable[Finding], kind: str, subject: str, duration_ns: int | None, now_ns: int
) -> list[Action]:
    """Silence findings for a time, or with None accept them. Raises InvalidArgument, NotFound.

    Those of a service or a node can be silenced before they begin, for work that takes long.
    """
    if kind not in KINDS:
        raise InvalidArgument(f'"{kind}" is not a kind of finding: use one of {", ".join(sorted(KINDS))}')
    if duration_ns is not None and not 0 < duration_ns <= MAX_SILENCE_NS:
        raise InvalidArgument("a silence must last for more than 0s and at most a year: or use `shoal finding accept`")
    of_kind = [finding for finding in findings if finding.kind == kind and not finding.is_undecided]
    found = [finding for finding in of_kind if finding.subject == subject]
    exists = view.service_named(subject) or subject in ("swarm", *(node_name(node, node.id) for node in view.nodes()))
    if not found and (duration_ns is None or not exists):
        others = listed(sorted({finding.subject for finding in of_kind}))
        hint = f", only about {others}" if others else ""
        raise NotFound(f"there is no finding {kind} about {subject}{hint}: see `shoal status`")
    if duration_ns is None:
        keys = set(map(_acceptance_key, found))
        until_ns = FOREVER_NS
    else:
        keys = {_silence_key(kind, subject)}
        until_ns = now_ns + duration_ns
    silence = Silence(kind=kind, subject=subject, until_ns=until_ns)
    stored = {key: earlier for key, earlier in SILENCES.all(view).items() if key not in keys}
    outdated = []
    for key, earlier in stored.items():
        is_replaced = (earlier.kind, earlier.subject) == (kind, subject)
        if is_replaced or earlier.until_ns <= now_ns:
            outdated.append(key)
    if len(stored) - len(outdated) >= MAX_SILENCES:
        raise InvalidArgument(f"{MAX_SILENCES} findings are silenced or accepted: end some with `shoal finding reset`")
    return [
        *(SILENCES.remove(view, key) for key in outdated),
        *(SILENCES.put(view, key, silence) for key in sorted(keys)),
    ]


def plan_reset(view: SwarmView, kind: str, subject: str) -> list[Action]:
    """End a silence or an acceptance. Raises NotFound."""
    keys = [key for key, silence in SILENCES.all(view).items() if (silence.kind, silence.subject) == (kind, subject)]
    if not keys:
        raise NotFound(f"no finding {kind} about {subject} is silenced or accepted: see `shoal finding ls`")
    return [SILENCES.remove(view, key) for key in keys]
