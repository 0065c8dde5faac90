"""Health checks as in Docker: the command, when it is due, and what its result means. Pure."""

from __future__ import annotations

from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.containers.container import Health, HealthResult, HealthStatus
from shoal.model.containers.spec import HealthConfig

DEFAULT_INTERVAL_NS = 30 * SECOND_NS
DEFAULT_TIMEOUT_NS = 30 * SECOND_NS
DEFAULT_START_INTERVAL_NS = 5 * SECOND_NS
DEFAULT_RETRIES = 3
# A task gets no traffic before its first success, so until then it is also checked between its regular checks.
EARLY_INTERVAL_SECONDS = 2.0
# With a long interval, a second early check shows as much as the first regular one does by default.
RECHECK_INTERVAL_SECONDS = DEFAULT_INTERVAL_NS / SECOND_NS
MAX_AWAITED_INTERVAL_NS = 2 * DEFAULT_INTERVAL_NS
RESULTS_KEPT = 5
MAX_OUTPUT_BYTES = 4096
# Later checks vary by up to this fraction of the interval, so that thousands started together spread out.
JITTER = 0.1
NO_RESULT_CODE = -1
NONE_TEST = "NONE"
SHELL = ("/bin/sh", "-c")


class Check(Struct):
    """A health check with all defaults filled in."""

    arguments: tuple[str, ...]
    interval_ns: int
    timeout_ns: int
    start_period_ns: int
    start_interval_ns: int
    retries: int


def merged(requested: HealthConfig | None, of_image: HealthConfig | None) -> HealthConfig | None:
    """Return the container's settings, with the image's for everything they leave out."""
    if requested is None or of_image is None:
        return requested or of_image
    if requested.test[:1] == (NONE_TEST,):
        return requested
    return HealthConfig(
        test=requested.test or of_image.test,
        interval=requested.interval or of_image.interval,
        timeout=requested.timeout or of_image.timeout,
        start_period=requested.start_period or of_image.start_period,
        start_interval=requested.start_interval or of_image.start_interval,
        retries=requested.retries or of_image.retries,
    )


def check_of(config: HealthConfig | None) -> Check | None:
    """Return the health check of a configuration, or None."""
    if config is None or not config.test or config.test[0] in (NONE_TEST, ""):
        return None
    kind, arguments = config.test[0], config.test[1:]
    if kind == "CMD-SHELL":
        arguments = (*SHELL, *arguments[:1])
    elif kind != "CMD":
        # like Docker, treat a list without a keyword as a command
        arguments = config.test
    if not arguments:
        return None
    return Check(
        arguments=arguments,
        interval_ns=config.interval or DEFAULT_INTERVAL_NS,
        timeout_ns=config.timeout or DEFAULT_TIMEOUT_NS,
        start_period_ns=config.start_period,
        start_interval_ns=config.start_interval or DEFAULT_START_INTERVAL_NS,
        retries=config.retries or DEFAULT_RETRIES,
    )


def next_delay_seconds(check: Check, health: Health, age_ns: int, chance: float, is_adopted: bool = False) -> float:
    """Return the delay until the next check.

    Args:
        check: the health check.
        health: the current health.
        age_ns: how long the container has been running.
        chance: a random number between 0 and 1.
        is_adopted: the container was running before the daemon started; such first checks are spread out.
    """
    starting = health.status == HealthStatus.STARTING and age_ns < check.start_period_ns
    interval_ns = min(check.start_interval_ns, check.interval_ns) if starting else check.interval_ns
    if is_adopted:
        # an update may be waiting for the first check, so a restart doesn't postpone that one
        latest_ns = interval_ns - age_ns if age_ns < interval_ns else interval_ns
        return min(interval_ns * chance, latest_ns) / SECOND_NS
    # never more often than requested, as in Docker
    spread = JITTER * chance if health.log else 0.0
    return interval_ns * (1 + spread) / SECOND_NS


def awaits_recheck(health: Health) -> bool:
    """Whether a container counts as healthy without two good early checks in a row."""
    return health.status == HealthStatus.HEALTHY and health.is_provisional and not health.is_rechecked


def is_confirmed(check: Check, health: Health, progress_deadline_ns: int) -> bool:
    """Whether a regular check has succeeded, or a second early one where that would take too long."""
    if health.status != HealthStatus.HEALTHY:
        return False
    is_interval_too_long = check.interval_ns > min(MAX_AWAITED_INTERVAL_NS, progress_deadline_ns // 2)
    return not health.is_provisional or (health.is_rechecked and is_interval_too_long)


def early_delay_seconds(health: Health, is_adopted: bool) -> float:
    """A new task is checked often until it gets its traffic. An adopted task usually has its traffic already."""
    return RECHECK_INTERVAL_SECONDS if health.is_provisional or is_adopted else EARLY_INTERVAL_SECONDS


def early_timeout_ns(check: Check, age_ns: int, seconds_to_regular: float, delay_seconds: float) -> int:
    """Return how long the next early check may take without delaying the regular one; 0 if there is no such check."""
    left_ns = round((seconds_to_regular - delay_seconds) * SECOND_NS)
    # killing a check may leave its lock behind, which only the wait for traffic is worth
    needed_ns = SECOND_NS if delay_seconds == EARLY_INTERVAL_SECONDS else check.timeout_ns
    # a start period has its own interval
    return min(check.timeout_ns, left_ns) if left_ns >= needed_ns and age_ns >= check.start_period_ns else 0


def after_early_result(health: Health, result: HealthResult) -> Health:
    """Only a success counts. The streak stays, so that regular checks find a bad task as early as they would have."""
    log = (*health.log, result)[-RESULTS_KEPT:]
    if result.exit_code != 0:
        # a failed recheck shows why the task stays on trial
        return replace(health, log=log) if health.is_provisional else health
    follows_success = health.is_provisional and health.log[-1].exit_code == 0
    return replace(health, status=HealthStatus.HEALTHY, log=log, is_provisional=True, is_rechecked=follows_success)


def after_result(check: Check, health: Health, result: HealthResult, age_ns: int) -> Health:
    """Return a container's health after a check.

    Args:
        check: the health check.
        health: the previous health.
        result: the result of the check.
        age_ns: how long the container had been running when the check began.
    """
    log = (*health.log, result)[-RESULTS_KEPT:]
    if result.exit_code == 0:
        return Health(status=HealthStatus.HEALTHY, log=log)
    if health.status == HealthStatus.STARTING and age_ns < check.start_period_ns:
        return replace(health, log=log)
    streak = health.failing_streak + 1
    status = HealthStatus.UNHEALTHY if streak >= check.retries else health.status
    return replace(health, status=status, failing_streak=streak, log=log, is_rechecked=False)


def shown_output(data: bytes) -> str:
    """Return the part of a check's output that is kept."""
    text = data[:MAX_OUTPUT_BYTES].decode(errors="replace")
    return f"{text}..." if len(data) > MAX_OUTPUT_BYTES else text
