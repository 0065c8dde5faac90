"""Waits after a step or a fault, without repairing a service, until the swarm is at rest and the site answers."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Iterator

from tests.system.chaos.census import unrest
from tests.system.chaos.clients import WRITE_SECONDS
from tests.system.chaos.stage import CLIENTS_SWITCH, Stage
from tests.system.chaos.witness.evidence import Evidence, Excuse, Listing, StatusCheck, Wait
from tests.system.chaos.witness.outages import OUTAGE_SECONDS, Outage, outages
from tests.system.chaos.witness.rules import is_back
from tests.system.chaos.witness.timeline import TOLERANCE_SECONDS, read_timeline, untrue_timeline
from tests.system.chaos.witness.visitor import SITE, read_news, requests_per_round
from tests.waiting import wait_for

REST_SECONDS = 120.0
SITE_SECONDS = 60.0
POLL_SECONDS = 0.1
CENSUS_INTERVAL_SECONDS = 0.5
# with one of two tasks unreachable, a single round of requests can succeed by luck
ROUNDS_AFTER_OUTAGE = 3
LIST_INTACT_ORDERS = 'nsenter --net="$OUTSIDE" "$PYTHON" -m tests.system.chaos.witness.uploads "$NETWORK.1:8080"'


class Recovery:
    def __init__(self, stage: Stage, evidence: Evidence) -> None:
        self._stage = stage
        self._shell = stage.shell
        self._evidence = evidence
        self._checked: set[Outage] = set()

    @contextlib.contextmanager
    def fault(self, line: str) -> Iterator[None]:
        """Let a fault happen during the block, and wait until it is over and the site is back."""
        self._evidence.excuses.append(Excuse(time.monotonic()))
        with self._shell.meanwhile(f"touch {CLIENTS_SWITCH}; {line}; rm {CLIENTS_SWITCH}"):
            yield
        self.wait(restarts_daemons=True)

    def wait(self, restarts_daemons: bool = False) -> None:
        """Wait, and end all excuses. Raises AssertionError if the drill can't go on."""
        excuses = [each for each in self._evidence.excuses if each.ended > time.monotonic()]
        with self._shell.waiting():
            clients = self._stage.clients
            wait_for(lambda: all(each.is_idle.is_set() for each in clients), "the clients rest", 2 * WRITE_SECONDS)
            wrong = self._wait_for_rest(restarts_daemons)
            answers = self._wait_for_site(ROUNDS_AFTER_OUTAGE if excuses else 1)
        assert not wrong, f"the swarm is not at rest after {REST_SECONDS:.0f} s: {wrong}"
        assert answers, "the site is down"
        for excuse in excuses:
            excuse.ended = time.monotonic()
        listing = LIST_INTACT_ORDERS if self._stage.setup.variant == "project" else f"visit {SITE} /orders"
        asked_at, listed = time.monotonic(), self._shell.look(f"within 30 {listing}")
        assert listed.succeeded, str(listed)
        self._evidence.listing = Listing(asked_at, tuple(json.loads(listed.output)))

    def wait_for_outage(self, what: str) -> None:
        """Wait until the witness has seen something fail for a minute."""
        deadline = time.monotonic() + 3 * OUTAGE_SECONDS
        with self._shell.waiting():
            while what not in (each.what for each in self._check_status()):
                assert time.monotonic() < deadline, f"{what} did not fail"
                time.sleep(CENSUS_INTERVAL_SECONDS)

    def read_timeline(self) -> None:
        """Show the witness `shoal status --since`, once. The last outage takes the nodes' checks to get there."""
        evidence, deadline = self._evidence, time.monotonic() + TOLERANCE_SECONDS
        if evidence.timeline is not None:
            return
        while evidence.timeline is None or (any(untrue_timeline(evidence)) and time.monotonic() < deadline):
            status = self._shell.look("shoal status --since 7d --format json")
            assert status.output, str(status)
            evidence.timeline = read_timeline(status.output)
        self._shell.run("shoal status --since 7d")

    def _check_status(self) -> list[Outage]:
        """Return the present outages. For a new one, the witness learns what `shoal status` says."""
        read_news(self._stage.visits, self._evidence)
        found = outages(self._evidence, now := time.monotonic())
        if not self._checked.issuperset(found):
            self._checked.update(found)
            node = next((each for each in self._stage.managers if self._stage.lab.node(each).state == "running"), "m1")
            self._evidence.checks.append(StatusCheck(now, self._shell.run(f"on {node} shoal status")))
        return found

    def _wait_for_rest(self, restarts_daemons: bool) -> list[str]:
        deadline = time.monotonic() + REST_SECONDS
        old_tokens = (self._shell.directory / "old-tokens").read_text().split()
        while (wrong := unrest(self._stage.lab, old_tokens)) and time.monotonic() < deadline:
            # as systemd would: a daemon may exit some time after a write has failed
            for node in self._stage.lab.nodes if restarts_daemons else ():
                if node.state != "running" or (f"of {node.name}: 503" in wrong[0] and "encrypted" in wrong[0]):
                    self._shell.run(f"start {node.name}")
            if time.monotonic() > deadline - REST_SECONDS + OUTAGE_SECONDS:
                self._check_status()
            time.sleep(CENSUS_INTERVAL_SECONDS)
        return wrong

    def _wait_for_site(self, rounds: int) -> bool:
        began, streak = time.monotonic(), rounds * requests_per_round(len(self._stage.nodes))
        while True:
            time.sleep(POLL_SECONDS)
            read_news(self._stage.visits, self._evidence)
            wait = Wait(began, time.monotonic(), streak)
            answers = is_back(self._evidence.requests, wait)
            if answers or wait.ended > began + SITE_SECONDS:
                self._evidence.waits.append(wait)
                return answers
