"""A schedule whose time zone the leader doesn't know is a finding, whatever it is the schedule of."""

from __future__ import annotations

import zoneinfo
from unittest import mock

import pytest

ZONE = "US/Eastern"


def without_zone():
    known = zoneinfo.ZoneInfo
    return mock.patch("zoneinfo.ZoneInfo", lambda name: known("No/Such" if name == ZONE else name))


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (f"service update -d --label-add 'shoal.schedule=TZ={ZONE} 0 3 * * *' db", "runs of service db"),
        (f"service update -d --auto-update 'TZ={ZONE} 0 3 * * *' db", "automatic updates of service db"),
        (f"service update -d --backup-schedule 'TZ={ZONE} 0 3 * * *' db", "backups of service db"),
        (f"swarm update --backup-repository backups --backup-schedule 'TZ={ZONE} 0 3 * * *'", "backups of the swarm"),
    ],
)
def test_unreadable_schedule(swarm, reader, command, text):
    swarm.database(is_backed_up=True)
    swarm.shoal(command)
    with without_zone():
        reader.finds("unreadable-schedule", text)
        assert f'"{ZONE}" is not a time zone' in swarm.shoal("status", fails=True)
    reader.ends()
