"""Decides what happens to a standalone container after its exit, and which ones a starting daemon restarts.

As in Docker, the pause before a restart starts at 100 ms and doubles up to a minute, as long as runs end within 10 s.
"""

from __future__ import annotations

from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.containers.container import Container, RunStatus
from shoal.model.containers.standalone import RestartName, StandaloneConfig

FIRST_PAUSE_NS = SECOND_NS // 10
MAX_PAUSE_NS = 60 * SECOND_NS
# a run of this length counts as successful, so the pauses start over
LONG_RUN_NS = 10 * SECOND_NS
SIGKILL = 9


class RestartDecision(Struct):
    """What to do with a stopped container: restart it after a pause (None: don't), or remove it."""

    why: str
    restart_after_ns: int | None = None
    removes: bool = False


def after_end(
    standalone: StandaloneConfig, exit_code: int | None, ran_ns: int, restart_count: int, last_pause_ns: int
) -> RestartDecision:
    """Decide what to do after a container's exit.

    Args:
        standalone: the container's configuration.
        exit_code: None if it is unknown.
        ran_ns: how long the container ran.
        restart_count: number of automatic restarts since it was last started by a user.
        last_pause_ns: the pause before the last restart, 0 if there was none.
    """
    if standalone.stopped_by_hand:
        return _stay(standalone, "it was stopped by a user")
    reason = _restarts(standalone, exit_code, restart_count)
    if reason is None:
        return _stay(standalone, f"restart policy {standalone.restart.name} after exit code {exit_code}")
    pause = FIRST_PAUSE_NS if ran_ns >= LONG_RUN_NS or not last_pause_ns else min(2 * last_pause_ns, MAX_PAUSE_NS)
    return RestartDecision(why=reason, restart_after_ns=pause)


def will_restart(container: Container, exit_code: int | None) -> bool:
    """Whether a container that has just exited is going to be restarted; always False for containers of tasks."""
    return after_end(container.config.standalone, exit_code, 0, container.restart_count, 0).restart_after_ns is not None


def at_start_up(container: Container) -> RestartDecision:
    """Decide what to do with a container that isn't running when the daemon starts.

    `always` also restarts containers stopped by a user; that is how it differs from `unless-stopped`, as in Docker.
    """
    standalone = container.config.standalone
    state = container.state
    if state.status != RunStatus.EXITED:
        return RestartDecision(why="it was never started")
    if standalone.stopped_by_hand and standalone.restart.name != RestartName.ALWAYS:
        return _stay(standalone, "it was stopped by a user")
    reason = _restarts(standalone, state.exit_code, container.restart_count)
    return (
        _stay(standalone, "its restart policy") if reason is None else RestartDecision(why=reason, restart_after_ns=0)
    )


def _restarts(standalone: StandaloneConfig, exit_code: int | None, restart_count: int) -> str | None:
    """Return why a container is restarted, or None if it isn't."""
    rule = standalone.restart
    if rule.name in (RestartName.ALWAYS, RestartName.UNLESS_STOPPED):
        return f"restart policy {rule.name}"
    if rule.name == RestartName.ON_FAILURE and exit_code != 0:
        if not rule.most_retries:
            return "restart policy on-failure"
        if restart_count < rule.most_retries:
            return f"restart policy on-failure, restart {restart_count + 1} of {rule.most_retries}"
    return None


def _stay(standalone: StandaloneConfig, why: str) -> RestartDecision:
    return RestartDecision(why=why, removes=standalone.auto_remove)


def ends_restarts(signal: int, stop_signal: int | None) -> bool:
    """Whether a signal sent by a user means that the container must not be restarted.

    As in Docker, that is any signal; for a container with its own stop signal, only that one and KILL.
    """
    return stop_signal is None or signal in (SIGKILL, stop_signal)
