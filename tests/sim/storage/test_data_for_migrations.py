"""A migration never waits for the old task of a server that waits for the migration."""

import pytest

from tests.sim.decisions.project import DATA, deploy, releases_of, service

COMPLETED = {"condition": "service_completed_successfully"}


@pytest.mark.parametrize("is_direct", [True, False])
def test_a_migration_gets_the_data_that_its_server_gives_up(swarm, is_direct):
    deploy(swarm, web=service(1, **DATA))
    # the first run holds the migration back until the server has its new spec
    first = service(2, "quit:3")
    migrate = service(2, variables=["EXITS=yes"], depends_on={"first": COMPLETED}, **DATA)
    last = service(2, variables=["EXITS=yes"], depends_on={"migrate": COMPLETED})
    web = service(2, depends_on={"migrate" if is_direct else "last": COMPLETED})
    deploy(swarm, "--accept-losses --timeout 90s", web=web, first=first, migrate=migrate, last=last)
    assert releases_of(swarm, "web") == [2]
