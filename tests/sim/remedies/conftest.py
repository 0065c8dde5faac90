"""The fixture `reader`: somebody who reads what Shoal advises, and does it."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from typing import Any

import pytest

from shoal.cli.services.findings import causes_among
from shoal.core.tasks.waits import wait_of, wait_remedy
from shoal.model.objects import Task
from shoal.model.status.finding import Finding
from tests.sim.remedies.commands import commands_in, parse
from tests.sim.swarm.swarm import Swarm


class Reader:
    """`remedy`: of the finding or wait that the reader has last waited for."""

    def __init__(self, swarm: Swarm) -> None:
        self._swarm, self.remedy = swarm, ""
        self._holds: Callable[[], object] = bool

    def finds(self, cause: str, text: str = "", *, entries: int = 1) -> None:
        """Wait for a finding, and check that its cause is one entry, and that the commands of all remedies parse."""

        def look() -> list[Finding]:
            return [
                each
                for each in self._swarm.findings()
                if each.cause == cause and not each.is_undecided and text in each.text
            ]

        found = self._swarm.until(look)[0]
        alerts = causes_among(self._swarm.get("/shoal/status")["Alerts"])
        assert len(alerts) <= entries, [each["Text"] for each in alerts]
        self._note(found.remedy, lambda: any(each.key == found.key for each in self._swarm.findings()))

    def waits(self, kind: str) -> None:
        """Like `finds`, for a task's wait."""

        def look() -> list[Any]:
            return [wait for task in self._swarm.store.view.find(Task) if (wait := wait_of(task, kind))]

        self._note(wait_remedy(self._swarm.until(look)[0]), look)

    def _note(self, remedy: str, holds: Callable[[], object]) -> None:
        self.remedy, self._holds = remedy, holds
        print("remedy:", remedy)
        for text in (remedy, *(each.remedy for each in self._swarm.findings())):
            for command in commands_in(text):
                parse(command)

    def follow(self, words: str, content: str = "", flags: str = "", **placeholders: str) -> None:
        """Run the command of the remedy that has these words."""
        (command,) = (each for each in commands_in(self.remedy) if words in each)
        line = shlex.join(placeholders.get(word, word) for word in shlex.split(command)[1:])
        self._swarm.shoal(f"{line} {flags}", content)

    def ends(self) -> None:
        """Wait until the finding or wait is over, and see that it stays away."""
        self._swarm.until(lambda: not self._holds())
        self._swarm.pass_seconds(20)
        assert not self._holds()


@pytest.fixture
def reader(swarm: Swarm) -> Reader:
    return Reader(swarm)
