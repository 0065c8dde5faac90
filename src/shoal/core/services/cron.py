"""Scheduled services: the labels of swarm-cronjob, and some of Shoal's own. Pure.

A run is an update that changes nothing but the forced-update counter (and, for a replicated service, the replicas). A
job then runs again; other services get new tasks. The service records the last due time that was handled, so that a new
leader continues from there.
"""

from __future__ import annotations

import datetime as dt
import re
import zoneinfo
from collections.abc import Mapping

from cronsim import CronSim, CronSimError

from shoal.core.services.due_times import due_seconds
from shoal.core.settings.service import (
    CRON_ENABLE,
    CRON_REPLICAS,
    CRON_SCHEDULE,
    CRON_SKIP_RUNNING,
    MISSED,
    SCHEDULE,
    TIME_ZONE,
)
from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS, parse_duration_ns
from shoal.model.base import Struct, replace
from shoal.model.specs import ReplicatedService, ServiceSpec

ALIASES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
EVERY = "@every "
# Go's limit for a duration, about 292 years
MAX_PERIOD_NS = 2**63 - 1
_ZONE_PREFIX = re.compile(r"(?:CRON_)?TZ=(\S*)\s*")
# a due time handled later than this was missed, because there was no leader
LATE_NS = 60 * SECOND_NS
# like Debian's cron: a larger change of the clock is a correction
CORRECTED_NS = 3 * 3600 * SECOND_NS


class UnknownZone(InvalidArgument):
    """This machine has no rules for a time zone."""


class CronSettings(Struct):
    """A service's schedule, without a time zone in front.

    `replicas`: tasks per run of a replicated service. `catches_up`: perform missed runs.
    """

    schedule: str
    time_zone: str = "UTC"
    skips_running: bool = False
    replicas: int = 1
    catches_up: bool = False


class ScheduleDecision(Struct):
    """The result of evaluating a schedule.

    `latest_ns`: the last due time since the previous evaluation, or None. `next_ns`: the next one after now, or None.
    """

    latest_ns: int | None
    next_ns: int | None


def cron_settings(labels: Mapping[str, str]) -> CronSettings | None:
    """Return the schedule in a service's labels, or None.

    Raises:
        InvalidArgument: an invalid value; the message names the label.
    """
    is_own = SCHEDULE.is_set(labels)
    if is_own and (CRON_ENABLE.is_set(labels) or CRON_SCHEDULE.is_set(labels)):
        raise InvalidArgument(f"{SCHEDULE.subject} replaces {CRON_ENABLE} and {CRON_SCHEDULE}: remove those")
    if not is_own and not CRON_ENABLE.parse(labels):
        return None
    if not is_own and not CRON_SCHEDULE.of(labels):
        raise InvalidArgument(f"{CRON_ENABLE.subject} needs {CRON_SCHEDULE}, such as 0 2 * * *")
    setting = SCHEDULE if is_own else CRON_SCHEDULE
    return replace(
        parse_schedule(setting.of(labels), labels, setting.subject),
        # swarm-cronjob ends a run halfway when the next is due
        skips_running=CRON_SKIP_RUNNING.parse(labels) if CRON_SKIP_RUNNING.is_set(labels) else is_own,
        replicas=CRON_REPLICAS.parse(labels),
        catches_up=MISSED.of(labels) == "once",
    )


def parse_schedule(text: str, labels: Mapping[str, str], origin: str) -> CronSettings:
    """Parse a schedule, by default in the time zone of `labels`. Raises InvalidArgument, which names `origin`."""
    schedule = text.strip()
    time_zone = _checked_zone(TIME_ZONE.subject, TIME_ZONE.of(labels))
    if prefix := _ZONE_PREFIX.match(schedule):
        schedule = schedule[prefix.end() :]
        # for Go, "Local" is the zone that applies without a prefix
        time_zone = time_zone if prefix[1] == "Local" else _checked_zone(origin, prefix[1] or "UTC")
    _check_schedule(origin, schedule)
    return CronSettings(schedule=schedule, time_zone=time_zone)


def check_missed(labels: Mapping[str, str], stored: Mapping[str, str]) -> None:
    """Refuse a new, invalid rule for missed runs. A stored one counts as the default. Raises InvalidArgument."""
    if MISSED.text(labels) != MISSED.text(stored):
        MISSED.parse(labels)


def _checked_zone(origin: str, name: str) -> str:
    try:
        zoneinfo.ZoneInfo(name)
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        raise UnknownZone(f'{origin}: "{name}" is not a time zone, such as Europe/Berlin') from None
    return name


def _check_schedule(origin: str, schedule: str) -> None:
    try:
        if schedule.startswith(EVERY):
            _period_ns(schedule)
        else:
            CronSim(_fields(schedule), dt.datetime(2000, 1, 1, tzinfo=dt.UTC))
    # cronsim asserts that a step doesn't follow "the last Friday" and the like
    except (CronSimError, ValueError, OverflowError, AssertionError) as error:
        raise InvalidArgument(
            f'{origin}: "{schedule}": {str(error) or "Bad step"}; use minute hour day month weekday, '
            "a name such as @daily, or @every 90m"
        ) from None


def _period_ns(schedule: str) -> int:
    """Return the time between the runs of `@every DURATION`: whole seconds, at least one. Raises ValueError."""
    period_ns = parse_duration_ns(schedule.removeprefix(EVERY).strip())
    if period_ns > MAX_PERIOD_NS:
        raise ValueError("the duration is too long")
    return max(SECOND_NS, period_ns - period_ns % SECOND_NS)


def _fields(schedule: str) -> str:
    """Return a schedule in cron's own syntax: swarm-cronjob also takes `?` for `*`, and spare commas."""
    fields = ALIASES.get(schedule, schedule).replace("?", "*").split()
    return " ".join(",".join(filter(None, field.split(","))) or field for field in fields)


def counted_from_ns(settings: CronSettings, last_due_ns: int, now_ns: int) -> int:
    """Return the time from which a schedule goes on. Callers store it, or the next run would recede with each check.

    After the clock was set back a little, a time of day isn't repeated. Intervals go on from now.
    """
    limit_ns = min(LATE_NS, _period_ns(settings.schedule)) if settings.schedule.startswith(EVERY) else CORRECTED_NS
    return now_ns if last_due_ns - now_ns > limit_ns else last_due_ns


def due_runs(settings: CronSettings, since_ns: int, now_ns: int) -> ScheduleDecision:
    """Return the due times since `since_ns`, and the next one.

    If the clock was set back by more than `CORRECTED_NS`, it was wrong before, and the schedule continues from now.
    """
    if since_ns - now_ns > CORRECTED_NS:
        since_ns = now_ns
    if settings.schedule.startswith(EVERY):
        period_ns = _period_ns(settings.schedule)
        passed_ns = max(0, now_ns - since_ns) // period_ns * period_ns
        return ScheduleDecision(
            latest_ns=since_ns + passed_ns if passed_ns else None, next_ns=since_ns + passed_ns + period_ns
        )
    # Only the last due time counts, and a long gap may have millions: search spans that grow from its end.
    span_ns = LATE_NS
    while (found := _walk(settings, max(since_ns, now_ns - span_ns), now_ns)).latest_ns is None:
        if now_ns - span_ns <= since_ns:
            break
        span_ns *= 2
    return found


def _walk(settings: CronSettings, since_ns: int, now_ns: int) -> ScheduleDecision:
    latest_ns: int | None = None
    zone = zoneinfo.ZoneInfo(settings.time_zone)
    for seconds in due_seconds(_fields(settings.schedule), zone, since_ns // SECOND_NS):
        due_ns = seconds * SECOND_NS
        if due_ns > now_ns:
            return ScheduleDecision(latest_ns=latest_ns, next_ns=due_ns)
        latest_ns = due_ns
    return ScheduleDecision(latest_ns=latest_ns, next_ns=None)


def is_to_run(settings: CronSettings, due_ns: int, now_ns: int, is_running: bool) -> tuple[bool, str]:
    """Return whether to perform a due run, and the reason."""
    if now_ns - due_ns > LATE_NS and not settings.catches_up:
        return False, f"a run was missed {(now_ns - due_ns) // SECOND_NS} s ago and is skipped ({MISSED})"
    if is_running and settings.skips_running:
        return False, f"a run is due while another is in progress, and is skipped ({CRON_SKIP_RUNNING})"
    return True, "a run is due"


def spec_of_run(spec: ServiceSpec, settings: CronSettings) -> ServiceSpec:
    """Return the spec that makes a service run once more."""
    template = replace(spec.task_template, force_update=spec.task_template.force_update + 1)
    mode = spec.mode
    if mode.replicated is not None:
        mode = replace(mode, replicated=ReplicatedService(replicas=settings.replicas))
    return replace(spec, task_template=template, mode=mode)
