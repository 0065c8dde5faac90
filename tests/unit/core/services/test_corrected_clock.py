"""Jobs and backups go on after a clock that was ahead has been corrected."""

import pytest

from shoal.core.data.backups.schedule import plan_backups
from shoal.lib.units import SECOND_NS
from shoal.manager.loops.cron import plan_runs
from shoal.model.backups import BACKUPS
from shoal.model.base import replace
from tests.doubles.swarm import PureSwarm
from tests.unit.core.schedule.test_data import db

HOUR = 3600
MIDNIGHT = 20_000 * 24 * HOUR


@pytest.mark.parametrize(
    ("schedule", "ahead_seconds", "later_seconds", "is_due"),
    [
        ("0 1 * * *", 365 * 24 * HOUR, HOUR, True),
        ("0 1 * * *", 2 * HOUR, HOUR, False),
        ("*/5 * * * *", 4 * HOUR, 300, True),
        ("@every 30s", HOUR, 30, True),
        ("@every 30s", 1, 30, False),
    ],
)
def test_the_next_run(schedule, ahead_seconds, later_seconds, is_due):
    swarm = PureSwarm()
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": schedule}
    job = swarm.create(replace(db(name="job"), labels=labels))
    swarm.create(replace(db(), labels={"shoal.backup.repository": "backups", "shoal.backup.schedule": schedule}))
    for seconds in (ahead_seconds, 0, later_seconds):
        now_ns = (MIDNIGHT + seconds) * SECOND_NS
        swarm.apply(*plan_runs(swarm.view, job, now_ns).actions, *plan_backups(swarm.view, now_ns).actions)
    assert swarm.service(job).spec.task_template.force_update == is_due
    assert [state.is_wanted for state in BACKUPS.all(swarm.view).values()] == [is_due]
