"""Chooses one of several managers, and another one when that fails.

Only pings go to more than one host, so no change can be carried out twice.
"""

from __future__ import annotations

import re
import socket
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import NamedTuple

from shoal.client.dialing import Dialer
from shoal.client.exchange import exchange
from shoal.client.prompts import can_prompt, is_passphrase_asked
from shoal.client.ssh import CommandDialer
from shoal.errors import InvalidArgument, ShoalError

# how long a host may be silent before the next one is asked, too
HEAD_START_SECONDS = 2.0
# how long the others are waited for when a daemon has answered that can't change the swarm
BETTER_ANSWER_SECONDS = 5.0
ANSWER_SECONDS = 30.0
LEADERLESS_HEADER = "X-Shoal-Leaderless"
_USABLE, _LEADERLESS, _NO_MANAGER, _SILENT = range(4)
# requests that take something from the very host that gets them
_FOR_ONE_HOST = re.compile(r"DELETE /(volumes|images|containers|plugins)/.*|POST /(\w+/prune|swarm/(leave|init|join))")


class _Answer(NamedTuple):
    """The best sorts first."""

    rank: int
    host: str
    complaint: str = ""


class _PromptTurns:
    """Lets one ssh at a time ask the user, since all read the same terminal. `holder`: its host."""

    def __init__(self, dialers: Mapping[str, Dialer]) -> None:
        self._logins = {
            host: each for host, each in dialers.items() if isinstance(each, CommandDialer) and can_prompt()
        }
        self.holder = ""
        # the hosts whose login has failed while it couldn't ask
        self._waiting: list[str] = []

    def begin(self, host: str) -> None:
        if host in self._logins:
            self.holder = self.holder or host
            self._logins[host].may_prompt = host == self.holder

    def end(self, host: str, *, has_failed: bool) -> str:
        """Return the host whose turn has come to log in again."""
        if host == self.holder:
            self.holder = ""
        elif has_failed and host in self._logins:
            self._waiting.append(host)
        return self._waiting.pop(0) if self._waiting and not self.holder else ""


class FailoverDialer(Dialer):
    """Stays with the chosen host for as long as it answers. `dialers`: by host, the preferred one first."""

    def __init__(self, dialers: Mapping[str, Dialer], warn: Callable[[str], None] | None = None) -> None:
        self._dialers = dialers
        self._warn = warn
        self._lock = threading.Lock()
        self._is_chosen = False
        self._first = self.host = next(iter(dialers))

    def prepare(self) -> None:
        self._dialers[self.host].prepare()

    def connect(self) -> socket.socket:
        with self._lock:
            if self._is_chosen:
                with suppress(OSError):
                    return self._dialers[self.host].connect()
                self.close()
            self._choose()
            return self._dialers[self.host].connect()

    def close(self) -> None:
        """Close all logins. The next connection chooses again."""
        self._is_chosen = False
        for dialer in self._dialers.values():
            dialer.close()

    def check_request(self, method: str, target: str) -> None:
        """Refuse to take something from a host that merely stands in for the first. Raises InvalidArgument."""
        path = re.sub(r"^/v[0-9.]+/", "/", target).partition("?")[0]
        if self.host != self._first and _FOR_ONE_HOST.fullmatch(f"{method} {path}"):
            raise InvalidArgument(
                f"this acts on a single host, and {self.host} only stands in for {self._first}: name the host with -H"
            )

    def _choose(self) -> None:
        answers = self._ask_in_turn()
        best = min(answers.values(), key=lambda each: each.rank)
        for host, dialer in self._dialers.items():
            if host != best.host or best.rank == _SILENT:
                dialer.close()
        if best.rank == _SILENT:
            raise OSError("; ".join(f"{each.host} {each.complaint}" for each in answers.values()))
        if best.host != self._first and self._warn is not None:
            self._warn(f"{self._first} {answers[self._first].complaint}: using {best.host}")
        self.host, self._is_chosen = best.host, True

    def _ask_in_turn(self) -> dict[str, _Answer]:
        """Ping the hosts until one is usable, all have answered, or the time is up."""
        arrived: SimpleQueue[_Answer] = SimpleQueue()
        answers = {host: _Answer(_SILENT, host, "doesn't answer") for host in self._dialers}
        unasked, awaited = list(self._dialers), set(self._dialers)
        deadline = time.monotonic() + ANSWER_SECONDS
        turns = _PromptTurns(self._dialers)
        while awaited and (unasked or time.monotonic() < deadline):
            is_typing = bool(turns.holder) and is_passphrase_asked()
            if unasked and not is_typing:
                turns.begin(unasked[0])
                threading.Thread(target=self._ping, args=(unasked.pop(0), arrived), daemon=True).start()
            with suppress(Empty):
                answer = arrived.get(timeout=HEAD_START_SECONDS)
                answers[answer.host] = answer
                awaited.remove(answer.host)
                if answer.rank == _USABLE:
                    break
                if answer.rank != _SILENT:
                    deadline = time.monotonic() + BETTER_ANSWER_SECONDS
                if again := turns.end(answer.host, has_failed=answer.rank == _SILENT):
                    unasked.insert(0, again)
                    awaited.add(again)
            # a person may be checking a host key, which nothing shows; ssh gives up on a dead host by itself
            if is_typing or (turns.holder and all(each.rank == _SILENT for each in answers.values())):
                deadline = max(deadline, time.monotonic() + BETTER_ANSWER_SECONDS)
        return answers

    def _ping(self, host: str, arrived: SimpleQueue[_Answer]) -> None:
        try:
            with self._dialers[host].connect() as connection:
                connection.settimeout(ANSWER_SECONDS)
                response = exchange(connection, "HEAD", "/_ping", {"Host": "shoal"}, b"")
                response.close()
        except (OSError, ShoalError) as error:
            arrived.put(_Answer(_SILENT, host, f"doesn't answer ({error})"))
            return
        if response.header("Swarm") != "active/manager":
            arrived.put(_Answer(_NO_MANAGER, host, "doesn't answer as a manager"))
        elif response.header(LEADERLESS_HEADER):
            arrived.put(_Answer(_LEADERLESS, host, "knows no leader"))
        else:
            arrived.put(_Answer(_USABLE, host))
