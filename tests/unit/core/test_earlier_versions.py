"""What the decisions make of nodes, records and settings that another version has left."""

from shoal.core.deployments.earlier_versions import with_state
from shoal.core.deployments.unreadable_schedules import schedule_findings, swarm_schedule_findings
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase
from shoal.model.objects import Service
from tests.doubles.swarm import PureSwarm, service_spec

UNKNOWN_ZONE = {
    "shoal.backup.repository": "backups",
    "shoal.backup.schedule": "0 3 * * *",
    "shoal.cron.timezone": "Mars/Base",
}


def test_a_deployment_without_a_verdict_counts_as_live():
    state = with_state(DeploymentHead(stack="shop", number=1, at_ns=5, author="", is_finished=True)).state
    assert (state.phase, state.was_live, state.phase_since_ns) == (DeploymentPhase.LIVE, True, 5)


def test_backups_whose_schedule_cannot_be_read_are_reported():
    swarm = PureSwarm()
    assert not list(swarm_schedule_findings(swarm.view))
    cluster = swarm.view.cluster()
    swarm.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=UNKNOWN_ZONE))))
    service = Service(id="db", spec=replace(service_spec("db"), labels=UNKNOWN_ZONE))
    for findings in (swarm_schedule_findings(swarm.view), schedule_findings(service)):
        assert ["Mars/Base" in finding.text for finding in findings] == [True]
