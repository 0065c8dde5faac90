"""An alert: something about the swarm that needs a person."""

from __future__ import annotations

from shoal.model.base import Struct


class Alert(Struct):
    """One condition of one subject, such as a service or a node.

    Attributes:
        kind: a word that programs may rely on, such as `node`.
        subject_id: identifies the subject among those of its kind; `subject` is its name.
        text, remedy: what is wrong, and what to do.
        over_text: what to say when it is over.
        may_pass: it often ends by itself, so people are only told if it lasts.
        occurrence: another value means that it has happened again, even though it was never over.
        is_undecided: for the moment nobody can tell whether it holds, so whatever was said about it stands.
    """

    kind: str
    subject_id: str
    subject: str = ""
    text: str = ""
    remedy: str = ""
    over_text: str = ""
    may_pass: bool = False
    occurrence: int = 0
    is_undecided: bool = False

    @property
    def key(self) -> str:
        return f"{self.kind}/{self.subject_id}"


def undecided(kind: str, subject_id: str) -> Alert:
    return Alert(kind=kind, subject_id=subject_id, is_undecided=True)
