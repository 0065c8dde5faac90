"""What a drill did, and what was wrong."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from tests.system.resource_use import Sample


@dataclass
class Result:
    """`seconds` are by kind of step. `pauses`: for each step, the seconds without pages and without writes."""

    steps: Counter[str] = field(default_factory=Counter)
    seconds: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    totals: Counter[str] = field(default_factory=Counter)
    broken: list[str] = field(default_factory=list)
    pauses: list[tuple[str, float, float]] = field(default_factory=list)
    # the nodes that run, every few steps
    samples: list[list[Sample]] = field(default_factory=list)
    script: str = ""
