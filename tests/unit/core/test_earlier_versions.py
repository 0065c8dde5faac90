"""What the decisions make of nodes, records and settings that another version has left."""

from shoal.core.deployments.unreadable_schedules import schedule_findings, swarm_schedule_findings
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import Service
from tests.doubles.swarm import PureSwarm, service_spec

UNKNOWN_ZONE = {
    "shoal.backup.repository": "backups",
    "shoal.backup.schedule": "0 3 * * *",
    "shoal.cron.timezone": "Mars/Base",
}


def test_backups_whose_schedule_cannot_be_read_are_reported():
    swarm = PureSwarm()
    assert not list(swarm_schedule_findings(swarm.view))
    cluster = swarm.view.cluster()
    swarm.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=UNKNOWN_ZONE))))
    service = Service(id="db", spec=replace(service_spec("db"), labels=UNKNOWN_ZONE))
    for findings in (swarm_schedule_findings(swarm.view), schedule_findings(service)):
        assert ["Mars/Base" in finding.text for finding in findings] == [True]
