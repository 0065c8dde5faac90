"""The person who runs the shop: what they remember, how they type commands, and what they tell the witness."""

from __future__ import annotations

import contextlib
import json
import random
import shlex
import time
from collections.abc import Iterator
from typing import Any

from tests.system.chaos.recovery import Recovery
from tests.system.chaos.sickness import Sickness
from tests.system.chaos.stage import Stage
from tests.system.chaos.witness.evidence import Claim, Command, Evidence, Excuse, Period, ReleaseClaim

DEPLOY = "shoal stack deploy $FILES --prune --accept-losses --wait --timeout 2m shop"
BUSY_SECONDS = 120.0


class Operator:
    """Uses only `shoal` and `docker`, and edits files.

    Attributes:
        number, chance, manager: the present step's number, its random numbers, and where its commands go.
        fault: happens during the step's next command.
        changes: the content of the last of the stack's files.
        release: the one that should answer.
        rollback_to: the release that a rollback of the application should bring back, if the operator can know it.
        is_deployed: the last deployment succeeded, and nothing was rolled back since.
        paused: the service whose bad release has been neither rolled back nor replaced.
        saves_files: backups copy the database's files, rather than dump it.
        backed_up_at: when the last backup began that the operator saw succeed.
    """

    def __init__(self, stage: Stage, evidence: Evidence, recovery: Recovery) -> None:
        self._stage = stage
        self._shell = stage.shell
        self._evidence = evidence
        self.managers = stage.managers
        self.recovery = recovery
        self.nodes = stage.nodes
        self.changes: dict[str, Any] = {"services": {}}
        self._saved = ""
        self.release = "0"
        self.rollback_to = ""
        self.is_deployed = False
        self.paused = ""
        self.proxy_port = 80
        self.saves_files = False
        self.backed_up_at: float | None = None
        self.begin_step(0, random.Random(stage.setup.seed))

    def begin_step(self, number: int, chance: random.Random, fault: str = "") -> None:
        self.number, self.chance, self.fault = number, chance, fault
        self.manager = chance.choice(self.managers)

    # commands

    def attempt(self, line: str, node: str = "") -> Command:
        """Run a command that may fail."""
        line = f"on {node or self.manager} {line}"
        fault, self.fault = self.fault, ""
        if not fault:
            return self._shell.run(line)
        with self.recovery.fault(fault):
            return self._shell.run(line)

    def do(self, line: str, node: str = "", busy: str = "") -> Command:
        """Run a command that must succeed. If a fault defeats it, it is repeated once the site is back.

        `busy`: part of a refusal that asks to wait, as for a scheduled backup.
        """
        is_disturbed = bool(self.fault)
        excuses = [each for each in self._evidence.excuses if each.ended > time.monotonic()]
        command = self.attempt(line, node)
        if is_disturbed and not command.succeeded:
            # they have ended with the fault, but the command interrupts the site again
            for each in excuses:
                self.excuse(each.only_orders, each.only_node)
            command = self.attempt(line, node)
        deadline = time.monotonic() + BUSY_SECONDS
        while busy and not command.succeeded and busy in str(command) and time.monotonic() < deadline:
            command = self.attempt(line, node)
        assert command.succeeded, str(command)
        return command

    def read(self, line: str) -> str:
        command = self._shell.look(f"on {self.manager} {line}")
        assert command.succeeded, str(command)
        return command.output

    def nodes_of(self, service: str) -> set[str]:
        rows = self.read(f"docker service ps shop_{service} --format '{{{{.Node}}}} {{{{.CurrentState}}}}'")
        return {row.split()[0] for row in rows.splitlines() if " Running " in row}

    def deploy(self, may_fail: bool = False) -> Command:
        self.save()
        command = self.attempt(DEPLOY) if may_fail else self.do(DEPLOY)
        self.is_deployed = command.succeeded
        if self.paused and command.succeeded:
            self.paused = self.rollback_to = ""
        return command

    # files

    def edit(self, line: str) -> None:
        command = self._shell.run(line)
        assert command.succeeded, str(command)

    def section(self, *path: str) -> dict[str, Any]:
        """Return a mapping of the stack file, to be changed."""
        if path[:2] == ("services", "app"):
            self.rollback_to = ""
        found = self.changes
        for key in path:
            found = found.setdefault(key, {})
        return found

    def save(self) -> None:
        if (text := json.dumps(self.changes)) != self._saved:
            self.edit(f"printf %s {shlex.quote(text)} >changes.yaml")
            self._saved = text

    def write_release(self, release: str) -> None:
        self.edit(f"""sed -i 's/^RELEASE = .*/RELEASE = "{release}"/' app.py""")

    # what the witness is told

    def expect(self, command: Command, check: str, output: object, node: str = "") -> None:
        """If the command has succeeded, the line `check` must print this."""
        if command.succeeded:
            seen = self._shell.run(f"on {node or self.manager} {check}")
            self._shell.script.append(f"# should print {str(output)!r}")
            self._evidence.claims.append(Claim(command, seen, str(output)))

    def expect_release(self, command: Command, release: str) -> None:
        """From now on, only this release may answer."""
        self.expect_any_release()
        self.release = release
        self._evidence.releases.append(ReleaseClaim(command, release, time.monotonic()))

    def expect_any_release(self) -> None:
        for claim in self._evidence.releases[-1:]:
            claim.ended = min(claim.ended, time.monotonic())

    def sickness(self) -> Sickness:
        """Return the trials of sick hosts, during which requests may fail."""
        self.excuse()
        return Sickness(self._stage, self._evidence, self.chance, "shop_db", min(self.nodes_of("db")))

    def excuse(self, only_orders: bool = False, only_node: str = "") -> None:
        """Allow requests to fail until the site is back."""
        self._evidence.excuses.append(Excuse(time.monotonic(), only_orders=only_orders, only_node=only_node))

    @contextlib.contextmanager
    def backing_up(self, succeeds: bool = True) -> Iterator[None]:
        if self.saves_files:
            self.excuse(only_orders=True)
        began = time.monotonic()
        yield
        self._evidence.backups.append((time.monotonic(), succeeds))
        if succeeds:
            self.backed_up_at = began

    @contextlib.contextmanager
    def restoring(self) -> Iterator[None]:
        """Give up the rows between the last backup and the end of the block."""
        assert self.backed_up_at is not None
        yield
        self._evidence.given_up.append(Period(self.backed_up_at, time.monotonic()))
