"""Every scheduled time is handled exactly once, whenever the leader looks, in any year and time zone."""

from __future__ import annotations

import datetime as dt
from functools import cache
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from shoal.core.data.backups.rehearsals import rehearsed
from shoal.core.data.backups.schedule import plan_backups, succeeded
from shoal.core.images.auto_update import Following, next_check_ns
from shoal.core.services.cron import CronSettings, due_runs
from shoal.manager.loops.cron import plan_runs
from shoal.model.backups import BACKUPS, FILES, Snapshot
from tests.doubles.releasing import ReleasingSwarm, labelled
from tests.doubles.swarm import SECOND, job_spec
from tests.unit.core.schedule.test_data import db

HOUR, DAY = 3600, 86_400
# clocks change at 02:00, at midnight, at 02:45, by half an hour, by two hours, for Ramadan, and never
ZONES = (
    "Europe/Berlin", "America/New_York", "America/Havana", "America/Santiago", "Pacific/Chatham",
    "Australia/Lord_Howe", "Antarctica/Troll", "Africa/Casablanca", "Asia/Kathmandu", "UTC",
)  # fmt: skip
MINUTES = {"0": {0}, "30": {30}, "59": {59}, "15,45": {15, 45}, "*/20": {0, 20, 40}}
HOURS = {str(hour): {hour} for hour in (0, 1, 2, 3, 23)} | {"1-3": {1, 2, 3}, "*": range(24), "*/2": range(0, 24, 2)}
WEEKDAYS = {"*": range(7), "SUN": {6}}


def local(moment: int, zone: str) -> dt.datetime:
    return dt.datetime.fromtimestamp(moment, ZoneInfo(zone))


@cache
def days_of_change(zone: str, year: int) -> list[int]:
    first = int(dt.datetime(year, 1, 1, tzinfo=dt.UTC).timestamp())
    days = range(first, first + 365 * DAY, DAY)
    return [day for day in days if local(day, zone).utcoffset() != local(day + DAY, zone).utcoffset()] or [first]


def by_watching_the_clock(zone: str, begin: int, end: int, second: int, minute: str, hour: str, weekday: str):
    """Yield the due times as a cron daemon finds them, which looks at the clock once a minute."""

    def matches(time: dt.datetime) -> bool:
        return time.minute in MINUTES[minute] and time.hour in HOURS[hour] and time.weekday() in WEEKDAYS[weekday]

    is_fixed, latest = "*" not in minute + hour, local(begin - 60, zone).replace(tzinfo=None)
    for moment in range(begin, end, 60):
        shown = local(moment, zone).replace(tzinfo=None)
        skipped = (latest + dt.timedelta(minutes=n) for n in range(1, int((shown - latest).total_seconds()) // 60))
        if is_fixed and any(map(matches, skipped)):
            yield moment
        if matches(shown) and (shown > latest or not is_fixed):
            yield moment + second
        latest = max(latest, shown)


@settings(max_examples=50, deadline=None)
@given(st.sampled_from(ZONES), st.integers(2020, 2045), st.sampled_from(["", "0", "17"]), st.data())
def test_around_a_change_of_the_clocks(zone, year, second, data):
    minute, hour, weekday = (data.draw(st.sampled_from(list(each))) for each in (MINUTES, HOURS, WEEKDAYS))
    begin = data.draw(st.sampled_from(days_of_change(zone, year))) - 6 * HOUR
    end = begin + 36 * HOUR
    expected = sorted(set(by_watching_the_clock(zone, begin, end, int(second or 0), minute, hour, weekday)))
    schedule = CronSettings(schedule=f"{second} {minute} {hour} * * {weekday}".strip(), time_zone=zone)
    pause, now, handled = data.draw(st.integers(900, 9000)), begin - 1, [begin - 1]
    while now < end:
        due = due_runs(schedule, handled[-1] * SECOND, now * SECOND)
        handled += [due.latest_ns // SECOND] if due.latest_ns else []
        assert due.next_ns > now * SECOND
        now = min(now + pause, due.next_ns // SECOND)
    assert handled[1:] == expected
    # a leader that was away finds the last of them
    back = data.draw(st.integers(begin, end - 1))
    latest_ns = max((each * SECOND for each in expected if each <= back), default=None)
    assert due_runs(schedule, (begin - 1) * SECOND, back * SECOND).latest_ns == latest_ns


@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize(
    ("schedule", "count"),
    [("@daily", 1461), ("5 30 2 * * *", 1461), ("@weekly", 209), ("@monthly", 48), ("@yearly", 4), ("0 2 29 2 *", 1),
     ("30 2 L * *", 48), ("30 2 * * 0L", 48), ("@every 240h", 146)],
)  # fmt: skip
def test_over_four_years(zone, schedule, count):
    now_ns = int(dt.datetime(2027, 1, 1, 12, tzinfo=ZoneInfo(zone)).timestamp()) * SECOND
    end_ns, times = now_ns + 1461 * DAY * SECOND, CronSettings(schedule=schedule, time_zone=zone)
    while (now_ns := due_runs(times, now_ns, now_ns).next_ns) <= end_ns:
        count -= 1
    assert count == 0


def test_times_that_the_clocks_always_skip_are_never_due():
    now_ns = days_of_change("UTC", 2027)[0] * SECOND
    assert due_runs(CronSettings(schedule="*/30 2 * 3 0L", time_zone="Europe/Berlin"), now_ns, now_ns).next_ns is None


@pytest.mark.parametrize("schedule", ["30 2 * * *", "0 30 2 * * *"])
@pytest.mark.parametrize("day", days_of_change("Europe/Berlin", 2027), ids=["spring", "autumn"])
def test_jobs_backups_rehearsals_and_checks_of_tags_happen_once_in_that_night(schedule, day):
    swarm, text, happened = ReleasingSwarm(1), f"TZ=Europe/Berlin {schedule}", []
    job = swarm.launch(labelled(**{"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": text})(job_spec(1)))
    backed_up = {"shoal.backup.repository": "r", "shoal.backup.schedule": text, "shoal.backup.rehearse": text}
    swarm.create(labelled(**backed_up)(db()))
    swarm.settle()
    checks, looked_at_ns = CronSettings(schedule=schedule, time_zone="Europe/Berlin"), day * SECOND
    for now_ns in range(day * SECOND, (day + 20 * HOUR) * SECOND, 300 * SECOND):
        swarm.apply(*plan_runs(swarm.view, job, now_ns).actions, *plan_backups(swarm.view, now_ns).actions)
        ((key, state),) = BACKUPS.all(swarm.view).items()
        if state.is_wanted:
            happened.append("backup")
            state = succeeded(state, (Snapshot(kind=FILES, volume="data"),), "", now_ns)
        if state.rehearsal.is_wanted:
            happened.append("rehearsal")
            state = rehearsed(state, "", "", now_ns)
        swarm.apply(BACKUPS.put(swarm.view, key, state))
        if next_check_ns(Following(tag="app", looked_at_ns=looked_at_ns), checks, "c", now_ns) <= now_ns:
            happened.append("check")
            looked_at_ns = now_ns
    assert sorted(happened) == ["backup", "check", "rehearsal"]
    assert swarm.service(job).job_status.iteration == 1
