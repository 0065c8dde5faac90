"""A row of the table in `causes.py`, and how it becomes a finding."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass
from string import Formatter

from shoal.model.objects import Node, Service, node_name
from shoal.model.status.finding import FAILURE, RISK, Finding
from shoal.model.status.remedies import RemedyStep, as_prose

CAUSES: dict[str, Cause] = {}


@dataclass(frozen=True, eq=False)
class Cause:
    """One thing that can be wrong. Its texts mention the `name` and `id` of its subject, and the details of a case.

    Attributes:
        reason: follows `text` after a colon. `route ls` shows it alone, beside the route.
        meaning: Markdown for the reference.
        steps: one that mentions an empty detail is left out.
        over, check, key: the `over_text`, `check` and `subject_id` of its findings, which also explain the flags.
        explained_by: it belongs to the entry of the first of these that holds for its node or its service.
        effect: what that entry says about it. Without one, the entry says enough.
        visitors: what those of its service notice. It then also explains the failures of services that depend on it.
    """

    name: str
    kind: str
    text: str
    _: KW_ONLY
    meaning: str
    reason: str = ""
    steps: tuple[RemedyStep, ...] = ()
    severity: str = FAILURE
    over: str = ""
    check: str = ""
    key: str = "{id}"
    explained_by: tuple[Cause, ...] = ()
    effect: str = ""
    visitors: str = ""
    may_pass: bool = False
    fails_doctor: bool = False
    has_closed_port: bool = False
    has_own_incident: bool = False

    def __post_init__(self) -> None:
        CAUSES[self.name] = self

    def about(
        self,
        subject: Service | Node | str,
        since_ns: int = 0,
        *,
        advice: Iterable[RemedyStep] = (),
        is_risk: bool = False,
        services: Iterable[str] = (),
        addresses: Iterable[str] = (),
        patience_ns: int = 0,
        down_node_id: str = "",
        task_id: str = "",
        occurrence: int = 0,
        last_ns: int = 0,
        has_exact_start: bool = False,
        is_undecided: bool = False,
        **details: object,
    ) -> Finding:
        """Return the finding of one case. `advice`: steps that only this case has, which come first."""
        if isinstance(subject, Service):
            id_, name, services = subject.id, subject.spec.name, services or (subject.spec.name,)
        else:
            id_, name = (subject, subject) if isinstance(subject, str) else (subject.id, node_name(subject, subject.id))
        details = {"id": id_, "name": name, **details}
        steps = (*advice, *filled(self.steps, details))
        text = self.text.format_map(details)
        reason = self.reason.format_map(details)
        return Finding(
            cause=self.name,
            kind=self.kind,
            subject_id=self.key.format_map(details),
            subject=name,
            severity=RISK if is_risk else self.severity,
            since_ns=since_ns,
            text=f"{text}: {reason}" if self.reason else text,
            reason=reason,
            effect=self.effect.format_map(details),
            steps=steps,
            remedy=as_prose(steps),
            over_text=self.over.format_map(details),
            check=self.check.format_map(details),
            services=tuple(services),
            addresses=tuple(addresses),
            patience_ns=patience_ns,
            down_node_id=down_node_id,
            task_id=task_id,
            occurrence=occurrence,
            last_ns=last_ns,
            has_exact_start=has_exact_start,
            is_undecided=is_undecided,
            may_pass=self.may_pass,
            fails_doctor=self.fails_doctor,
            has_closed_port=self.has_closed_port,
            has_own_incident=self.has_own_incident,
        )


def filled(steps: Iterable[RemedyStep], details: Mapping[str, object]) -> Iterator[RemedyStep]:
    """In a command, a detail is quoted for a shell, and a list gives several words."""
    for text, command, loss in steps:
        used = {field: details[field] for _, field, _, _ in Formatter().parse(text + command) if field}
        if all(used.values()):
            words = {field: shlex.join(each if isinstance(each, list) else [str(each)]) for field, each in used.items()}
            yield RemedyStep(text.format_map(used), command.format_map(words), loss)
