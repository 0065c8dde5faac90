"""When a schedule is due around a change of the clocks. The property test has random ones."""

import datetime as dt
from itertools import islice
from zoneinfo import ZoneInfo

import pytest

from shoal.core.services.due_times import due_seconds


@pytest.mark.parametrize(
    ("expression", "since", "in_utc"),
    [
        # 02:30 doesn't exist on that day
        ("30 2 * * *", "2027-03-28T00:00Z", ["28 01:00", "29 00:30"]),
        # and here it comes twice
        ("30 2 * * *", "2027-10-30T23:00Z", ["31 00:30", "01 01:30"]),
        ("30 * * * *", "2027-10-31T00:00Z", ["31 00:30", "31 01:30", "31 02:30"]),
        ("30 * * * *", "2027-10-31T00:45Z", ["31 01:30", "31 02:30"]),
        # only in the hour that the clocks skip
        ("* 2 * 3 0L", "2027-01-01T00:00Z", []),
    ],
)
def test_each_time_is_due_once(expression, since, in_utc):
    times = due_seconds(expression, ZoneInfo("Europe/Berlin"), int(dt.datetime.fromisoformat(since).timestamp()))
    found = [f"{dt.datetime.fromtimestamp(seconds, dt.UTC):%d %H:%M}" for seconds in islice(times, len(in_utc) or 1)]
    assert found == in_utc
