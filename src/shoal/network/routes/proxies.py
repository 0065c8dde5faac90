"""The generations of a node's gateway: starts, replaces and ends them. Blocking; runs in the gateway's own thread.

There is one, until it runs out of spare backends, HAProxy or Shoal is upgraded, or it fails. Then another starts on the
same listeners. The old one accepts nothing more, but gets every change until its last connection has ended.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import shutil
import subprocess
import time
from collections.abc import Collection, Iterator
from pathlib import Path

import structlog

from shoal.ca.web_certificates import stand_in_bundle
from shoal.errors import Unavailable
from shoal.lib import cgroups
from shoal.lib.files import make_private_directory
from shoal.lib.rootless import mapped_owner
from shoal.model.base import replace
from shoal.model.routes import HTTP_PORT, HTTPS_PORT, GatewayState, RouteTraffic
from shoal.network.kernel import namespace
from shoal.network.routes import configuration, layout, listeners, processes, sandbox
from shoal.network.routes.generation import Generation, GenerationRecord
from shoal.network.routes.listeners import Listeners
from shoal.network.routes.place import GatewayPlace, find_haproxy
from shoal.network.routes.steps import digest_of
from shoal.network.routes.supervisor import CONFIGURATION_FILES, LOG_FILE

_log = structlog.get_logger(__name__)

START_SECONDS = 30.0
# a generation that fails so often in a row is replaced
MAX_FAILURES = 3
FULL_SHARE = 0.8
MAX_RETIRED = 4
MAX_RETIRED_SECONDS = 24 * 3600
NOBODY = 65_534
NOT_INSTALLED = "HAProxy is not installed: install the package haproxy"


class Proxies:
    def __init__(self, place: GatewayPlace) -> None:
        self._place = place
        self._refusals: dict[str, str] = {}
        # oldest first; only the last one may accept connections
        self._generations: list[Generation] = []
        self._failures = 0
        # noticed between changes, so that a new route seldom has to wait for a start
        self._is_nearly_full = False

    @property
    def is_listening(self) -> bool:
        """Whether ports 80 and 443 are the gateway's."""
        return bool(self._generations)

    @property
    def reached_connection_limit(self) -> int:
        """The limit on connections if it was reached at the last look, otherwise 0. Any thread may ask."""
        return next((each.reached_connection_limit for each in self._generations[-1:]), 0)

    def adopt(self) -> None:
        """Find the generations of an earlier daemon."""
        directories = (each for each in self._place.directory.glob("*") if each.name.isdecimal())
        for directory in sorted(directories, key=lambda each: int(each.name)):
            found = Generation.found_in(directory, self._refusals)
            if found is not None and processes.group_of(directory) is not None:
                self._generations.append(found)
            else:
                processes.end(directory)
                shutil.rmtree(directory, ignore_errors=True)

    def apply(self, state: GatewayState) -> str:
        """Serve a state; return an error message if a part of it can't be served. Raises Unavailable, OSError."""
        keys = [layout.key_of(route) for route in state.routes.values() if layout.is_safe(route)]
        self._forget_ended()
        current = self._generations[-1] if self._generations else None
        problem = ""
        if reason := self._why_replaced(current, keys, layout.filtered_keys(state)):
            try:
                current = self._start(state, keys, reason)
            except (Unavailable, OSError) as error:
                if current not in self._generations:
                    raise
                # the old one must still be updated, or it would use tasks that have stopped
                problem = str(error)
        assert current is not None, "without one, there is a reason to start one"
        self._failures += 1
        try:
            current.apply(state, keys)
        finally:
            for old in self._generations[:-1]:
                self._update_retired(old, state, keys)
        self._failures = 0
        if len(keys) < len(state.routes):
            return "a manager has sent an invalid route, which is left out"
        return problem or self._refused_certificate(state)

    def needs_change(self) -> bool:
        """End the generations that are done; return whether the last state must be applied again."""
        self._forget_ended()
        for old in self._generations[:-1]:
            with contextlib.suppress(OSError):
                is_overdue = time.monotonic() - old.record.retired_at_seconds > MAX_RETIRED_SECONDS
                if old.record.retired_at_seconds and (is_overdue or old.facts()["CurrConns"] == "0"):
                    self._end(old)
        try:
            are_current = all(each.is_up_to_date() for each in self._generations)
        except OSError:
            return True
        current = self._generations[-1] if self._generations else None
        self._is_nearly_full = (
            current is not None and current.record.slots.used > current.record.slots.count * FULL_SHARE
        )
        return not are_current or bool(self._why_replaced(current, (), ()))

    def traffic(self, service_ids: Collection[str] | None) -> list[RouteTraffic]:
        """Return the counters of the current generation, with the requests in progress of all. Raises OSError."""
        if not self._generations:
            return []
        found = {each.address: each for each in self._generations[-1].traffic(service_ids)}
        for old in self._generations[:-1]:
            with contextlib.suppress(OSError):
                for each in old.traffic(service_ids):
                    if (now := found.get(each.address)) is not None:
                        sums = {
                            name: getattr(now, name) + getattr(each, name)
                            for name in ("in_progress", "websockets", "counted_in_progress")
                        }
                        found[each.address] = replace(now, **sums)
        return list(found.values())

    def end_streams(self, service_ids: Collection[str]) -> None:
        for each in self._generations:
            # a process that doesn't answer is replaced elsewhere
            with contextlib.suppress(OSError):
                each.end_streams(service_ids)

    def remove(self) -> None:
        """End everything, and free the ports."""
        for each in list(self._generations):
            self._end(each)
        self._failures = 0
        cgroups.remove(self._place.cgroup)

    def _end(self, generation: Generation) -> None:
        generation.remove()
        self._generations.remove(generation)

    def _forget_ended(self) -> None:
        for each in [each for each in self._generations if processes.group_of(each.directory) is None]:
            self._end(each)

    def _why_replaced(self, current: Generation | None, keys: Collection[str], filtered: Collection[str]) -> str:
        if current is None or current.record.retired_at_seconds:
            return "none runs"
        if self._failures >= MAX_FAILURES:
            return "the last one fails"
        if processes.namespace_of(processes.group_of(current.directory) or 0) != os.fstat(self._place.sandbox).st_ino:
            return "the last one has lost its supervisor or its network"
        if self._is_nearly_full or not layout.has_slots_for(current.record.slots, keys, filtered):
            return "the last one is running out of spare backends"
        program = find_haproxy()
        return "it was upgraded" if program is not None and _build_of(program) != current.record.build else ""

    def _start(self, state: GatewayState, keys: Collection[str], reason: str) -> Generation:
        program = find_haproxy()
        if program is None:
            raise Unavailable(NOT_INSTALLED)
        number = int(self._generations[-1].directory.name) + 1 if self._generations else 1
        record = GenerationRecord(
            build=_build_of(program), slots=layout.new_slots(len(keys), len(layout.filtered_keys(state)))
        )
        fresh = Generation(self._place.directory / str(number), record, self._refusals)
        try:
            with self._listeners() as sockets:
                self._prepare(fresh, program, sockets, state, keys)
                make_private_directory(self._place.access_log.parent)
                sandbox.prepare(self._place)
                with namespace.entered(self._place.sandbox, self._place.host):
                    processes.spawn(
                        fresh.directory, program, (self._place.cgroup, str(self._place.access_log)), sockets
                    )
            self._wait_until_up(fresh)
        except BaseException:
            fresh.remove()
            raise
        self._generations.append(fresh)
        self._is_nearly_full = False
        for old in self._generations[: -MAX_RETIRED - 1]:
            self._end(old)
        _log.info("started HAProxy", generation=number, backends=record.slots.count, reason=reason)
        return fresh

    @contextlib.contextmanager
    def _listeners(self) -> Iterator[Listeners]:
        with contextlib.ExitStack() as stack:
            sockets: Listeners = {}
            for each in reversed(self._generations):
                with contextlib.suppress(OSError):
                    group = processes.group_of(each.directory) or 0
                    pid = group if processes.namespace_of(group) else int(each.facts()["Pid"])
                    sockets = stack.enter_context(listeners.copied_from(pid))
                    break
            if not sockets:
                self.remove()
                sockets = stack.enter_context(listeners.opened())
            yield sockets

    def _prepare(
        self, fresh: Generation, program: str, sockets: Listeners, state: GatewayState, keys: Collection[str]
    ) -> None:
        """Write files from which HAProxy starts. Raises Unavailable."""
        plain, secure = (
            [each for each in listeners.DESCRIPTORS[port] if each in sockets] for port in (HTTP_PORT, HTTPS_PORT)
        )
        fixed_part = configuration.render_fixed_part(plain, secure, *_account(), _connection_limit())
        fresh.write_fixed_files(fixed_part, stand_in_bundle(time.time_ns()))
        # If one certificate is refused, it starts without any, and gets them one by one through its socket.
        for attempt in (state, replace(state, identities={})):
            fresh.write_files(attempt, keys)
            if not (problem := _configuration_error(program, fresh.directory)):
                return
        raise Unavailable(f"HAProxy refuses its configuration; version 2.6 or later with Lua is needed: {problem}")

    def _wait_until_up(self, fresh: Generation) -> None:
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline and processes.group_of(fresh.directory) is not None:
            with contextlib.suppress(OSError):
                fresh.facts()
                return
            time.sleep(processes.POLL_SECONDS)
        raise Unavailable(f"HAProxy doesn't start: see {self._place.directory / LOG_FILE}")

    def _update_retired(self, old: Generation, state: GatewayState, keys: Collection[str]) -> None:
        try:
            if not old.record.retired_at_seconds:
                old.retire(time.monotonic())
            old.apply(state, keys)
        except OSError as error:
            _log.warning("ending an earlier HAProxy that takes no changes", reason=str(error))
            self._end(old)

    def _refused_certificate(self, state: GatewayState) -> str:
        for host, identity in state.identities.items() if self._refusals else ():
            if reason := self._refusals.get(digest_of(identity.bundle)):
                return f"the certificate of {host} can't be used: {reason}"
        return ""


def _account() -> tuple[int, int]:
    """Return the user and the group that HAProxy runs as: those of its package, if there are any."""
    try:
        entry = pwd.getpwnam("haproxy")
    except KeyError:
        return mapped_owner(NOBODY, NOBODY)
    return mapped_owner(entry.pw_uid, entry.pw_gid)


def _connection_limit() -> int:
    return configuration.connection_limit(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"))


def _build_of(program: str) -> str:
    status = Path(program).stat()
    text = configuration.render_fixed_part((), (), 0, 0, _connection_limit()) + configuration.SCRIPT
    return f"{program} {status.st_ino} {status.st_mtime_ns} {digest_of(text)}"


def _configuration_error(program: str, directory: Path) -> str:
    """Return why HAProxy wouldn't start from the files, or nothing. Raises Unavailable."""
    command = (program, "-c", "--", *CONFIGURATION_FILES)
    try:
        done = subprocess.run(
            command,
            cwd=directory,
            env=configuration.CHECK_ENVIRONMENT,
            capture_output=True,
            text=True,
            timeout=START_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Unavailable(
            f"HAProxy didn't read its configuration in {START_SECONDS:.0f} s: the host is overloaded"
        ) from None
    alerts = [line for line in done.stderr.splitlines() if "[ALERT]" in line]
    return (alerts[0] if alerts else f"it ends with {done.returncode}") if done.returncode else ""
