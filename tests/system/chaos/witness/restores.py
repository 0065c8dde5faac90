"""Compares a database that was restored to a moment with what the visitor was answered."""

from __future__ import annotations

from collections.abc import Iterable

from tests.system.chaos.witness.evidence import Request


def restore_violations(requests: Iterable[Request], rows: set[int], moment: float) -> list[str]:
    """An order that was under way, or that got no answer, may be there or not."""
    begun = [each for each in requests if each.is_order and each.began <= moment]
    missing = {each.number for each in begun if each.succeeded and each.ended <= moment} - rows
    surplus = rows - {each.number for each in begun}
    kinds = {"acknowledged rows are missing": missing, "rows are from a later time": surplus}
    return [f"{len(numbers)} {text}, the first is {min(numbers)}" for text, numbers in kinds.items() if numbers]
