"""Schedules know old names of time zones, and get their new rules."""

import asyncio
import shutil
import zoneinfo
from importlib.resources import files

import pytest

from shoal.core.services.cron import due_runs, parse_schedule
from shoal.daemon.host import time_zones
from shoal.lib.units import SECOND_NS


@pytest.fixture
def zones_of_host(tmp_path):
    zoneinfo.reset_tzpath([tmp_path])
    zoneinfo.ZoneInfo.clear_cache()
    yield tmp_path
    zoneinfo.reset_tzpath()
    zoneinfo.ZoneInfo.clear_cache()


def noon_in_utc(zone):
    return due_runs(parse_schedule(f"TZ={zone} 0 12 * * *", {}, ""), 0, 0).next_ns // (3600 * SECOND_NS)


def test_a_name_that_the_host_lacks_is_known(zones_of_host):
    assert noon_in_utc("US/Eastern") == 17


def test_new_rules_count_after_a_day(zones_of_host, monkeypatch):
    shutil.copy(files("tzdata") / "zoneinfo/UTC", zones_of_host / "Town")
    assert noon_in_utc("Town") == 12
    shutil.copy(files("tzdata") / "zoneinfo/Asia/Tokyo", zones_of_host / "Town")
    hours = []

    async def pass_day(_seconds):
        hours.append(noon_in_utc("Town"))
        if len(hours) == 2:
            raise asyncio.CancelledError

    monkeypatch.setattr(asyncio, "sleep", pass_day)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(time_zones.reload_time_zones())
    assert hours == [12, 3]
