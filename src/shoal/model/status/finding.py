"""A finding: something that is wrong with the swarm, at risk, or can't be seen."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.model.base import Struct
from shoal.model.status.remedies import RemedyStep

# Only a failure makes commands fail and is sent to the webhook.
FAILURE, UNKNOWN, RISK = "failure", "unknown", "risk"
SEVERITIES = (FAILURE, UNKNOWN, RISK)
FOREVER_NS = 2**63 - 1
MAX_NAMES_LISTED = 10


class Summary(Struct):
    """What is said about a cause and all the findings that it explains.

    `visitors`: what they notice. `outages`: the services that fail because of it, or are expected to.
    """

    visitors: str = ""
    effects: tuple[str, ...] = ()
    steps: tuple[RemedyStep, ...] = ()
    outages: tuple[str, ...] = ()


class Finding(Struct):
    """One condition of one subject, such as a service or a node. `Cause.about` makes it.

    It repeats what its cause declares, because the ledger of notifications keeps it.

    Attributes:
        cause, kind: one of `CAUSES`, and one of `KINDS`.
        subject_id: unique among the findings of its kind; `subject` is the name that people use.
        since_ns: when it began, as far as the swarm's state shows.
        text, effect: what is wrong and why, naming the subject; the same in a few words.
        reason: the end of `text`, without the subject. Only findings that `route ls` shows have it.
        steps, remedy: what helps; the same in one line.
        summary: only of a failure that nothing explains.
        down_node_id: the node whose absence brings it about.
        over_text: what to say when a failure is over.
        services, addresses: the names of the services, and the routes, that it affects.
        check: its label in `shoal doctor`, if that isn't the kind and the subject.
        fails_doctor: scripts rely on `shoal doctor` failing for it, even while it is only a risk.
        may_pass: it often ends by itself, so people are only told if it lasts.
        patience_ns: it is expected for now, as during a reboot, so people are only told if it lasts this long.
        explained_by: the key of the finding that causes it. People are only told about that one.
        task_id: the task whose log and health check say more.
        has_closed_port: that task runs, but accepts no connections. This fails a deployment that waits.
        silenced_until_ns: it is still shown, but fails no command and isn't sent. `FOREVER_NS` if it was accepted.
        occurrence: another value means that it has happened again, even though it was never over.
        is_undecided: for the moment nobody can tell whether it holds, so whatever was said about it stands.
        last_ns: when it last happened, if it is only over after a quiet time. Its `since_ns` is exact then.
        has_exact_start: `since_ns` is when it began, which may be long before anybody could tell.
        has_own_incident: the history gets it from the counts of requests, which have better times.
    """

    kind: str
    subject_id: str
    subject: str = ""
    severity: str = FAILURE
    since_ns: int = 0
    text: str = ""
    remedy: str = ""
    over_text: str = ""
    services: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    check: str = ""
    fails_doctor: bool = False
    may_pass: bool = False
    patience_ns: int = 0
    explained_by: str = ""
    task_id: str = ""
    has_closed_port: bool = False
    silenced_until_ns: int = 0
    occurrence: int = 0
    is_undecided: bool = False
    last_ns: int = 0
    has_own_incident: bool = False
    has_exact_start: bool = False
    cause: str = ""
    effect: str = ""
    steps: tuple[RemedyStep, ...] = ()
    down_node_id: str = ""
    summary: Summary | None = None
    reason: str = ""
    # what the visitors of its service notice, if that isn't what its cause says
    visitors: str = ""

    @property
    def key(self) -> str:
        return f"{self.kind}/{self.subject_id}"

    @property
    def needs_person(self) -> bool:
        return self.severity == FAILURE and not self.silenced_until_ns and not self.is_undecided


def listed(names: Sequence[str], max_names: int = MAX_NAMES_LISTED) -> str:
    """Join names for the text of a finding."""
    more = len(names) - max_names
    return ", ".join(names[:max_names]) + (f" and {more} more" if more > 0 else "")


def undecided(kind: str, subject_id: str) -> Finding:
    return Finding(kind=kind, subject_id=subject_id, is_undecided=True)
