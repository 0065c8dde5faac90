"""What a token lacks for a request, and the error that says so."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from shoal.errors import Forbidden


class Need(NamedTuple):
    """A field, and the grant that it needs. Without a `kind`, no grant helps, and `name` says what does.

    `reason` follows the field in the message. Unlike the field, it may have values.
    """

    field: str
    kind: str
    name: str
    reason: str = ""

    def __str__(self) -> str:
        subject = f"{self.field}, {self.reason}," if self.reason else self.field
        if not self.kind:
            return f"{subject.removesuffix(',')}: {self.name}"
        flag = "--allow" if self.kind in ("bind", "capability", "label", "field", "remove") else "--use"
        grant = (
            f"--{self.kind} {self.name}"
            if self.kind in ("host", "port", "stack")
            else f"{flag} {self.kind}:{self.name}"
        )
        return f"{subject} needs a token with {grant}"


class Refused(Forbidden):
    """`fields` is for the audit trail, which has no values."""

    def __init__(self, subject: str, needs: Sequence[Need]) -> None:
        super().__init__(f"{subject}: {'; '.join(map(str, needs))}")
        self.fields = tuple(dict.fromkeys(each.field for each in needs))
