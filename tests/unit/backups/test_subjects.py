"""Which slots the swarm's default backup covers."""

from shoal.core.data.backups.subjects import subjects
from shoal.model.actions import Replace
from shoal.model.base import replace
from tests.unit.volumes.swarm import DataSwarm, spec_of


def test_a_volume_that_is_still_to_come_does_not_end_the_backup_of_the_others():
    swarm = DataSwarm(spec_of("db", "data"))
    cluster, labels = swarm.view.cluster(), {"shoal.backup.repository": "backups", "shoal.backup.all": "true"}
    swarm.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=labels))))
    swarm.update(swarm.view.service_named("db").id, lambda _: spec_of("db", "data", "new"))
    swarm.create(spec_of("unstarted", "other"))
    assert [each.name for each in subjects(swarm.view) if each.service] == ["db"]
