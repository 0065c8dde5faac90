"""Verdicts, rollbacks, moves and backups agree on whether a service is meant to end."""

import pytest

from shoal.core.data.volumes.moves.groups import must_finish
from tests.sim.decisions.project import deploy, service

ROUTE = {"deploy": {"labels": {"shoal.https": "shop.localhost", "shoal.https.port": "80"}}}
PORT = {"ports": ["8080:80"]}
CHECK = {"healthcheck": {"test": "true", "interval": "1s"}}
JOB = {"deploy": {"mode": "replicated-job"}}
NEVER, ON_FAILURE, ALWAYS = ({"restart": policy} for policy in ("no", "on-failure", "always"))
RUNS, ENDS, IS_AWAITED = "keeps running", "ends", "ends, and is awaited"
SERVER, ONE_SHOT = "an exit with 0 fails, and release 1 returns", "an exit with 0 is live, and nothing runs again"

# the file, what release 1 does, whether a backup waits for the end of its task, and what happens to release 2
TABLE = [
    (ALWAYS, RUNS, False, SERVER),
    (ROUTE, RUNS, False, SERVER),
    (CHECK, RUNS, False, SERVER),
    ({}, RUNS, False, SERVER),
    (ON_FAILURE, RUNS, False, SERVER),
    (ON_FAILURE | ROUTE, RUNS, False, SERVER),
    (ON_FAILURE | PORT, RUNS, False, SERVER),
    (NEVER, RUNS, True, SERVER),
    (NEVER | ROUTE, RUNS, False, SERVER),
    (NEVER | PORT, RUNS, False, SERVER),
    (NEVER | CHECK, RUNS, False, SERVER),
    (NEVER | {"expose": [80]}, RUNS, False, SERVER),
    ({}, ENDS, False, ONE_SHOT),
    (ON_FAILURE, ENDS, False, ONE_SHOT),
    (NEVER, ENDS, True, ONE_SHOT),
    (NEVER | PORT, ENDS, False, ONE_SHOT),
    (JOB, ENDS, True, ONE_SHOT),
    ({}, IS_AWAITED, True, ONE_SHOT),
    (ON_FAILURE, IS_AWAITED, True, ONE_SHOT),
    (PORT, IS_AWAITED, True, ONE_SHOT),
    (CHECK, IS_AWAITED, True, ONE_SHOT),
]


def services(release, settings, behaviour):
    variables = ["PORT=80", "LISTENS_IN=0.1"] if settings.keys() & {"ports", "expose", "deploy"} else []
    found = {"a": service(release, variables=variables if behaviour == RUNS else ["EXITS=yes"], **settings)}
    if behaviour == IS_AWAITED:
        found["b"] = service(1, restart="always", depends_on={"a": {"condition": "service_completed_successfully"}})
    return found


def is_waited_for(swarm):
    view = swarm.store.view
    (task,) = view.tasks_of_service(view.service_named("shop_a").id)
    return must_finish(view, task)


@pytest.mark.parametrize(("settings", "behaviour", "waits", "outcome"), TABLE, ids=lambda value: str(value)[:60])
def test_the_table(swarm, settings, behaviour, waits, outcome):
    deploy(swarm, "--timeout 1ms", **services(1, settings, behaviour), fails=True)
    swarm.until(lambda: swarm.places("shop_a"))
    swarm.pass_seconds(3 if behaviour == RUNS else 0.2)
    was_waited_for = is_waited_for(swarm)
    swarm.pass_seconds(15)
    printed = deploy(swarm, **services(2, settings, ENDS if behaviour == RUNS else behaviour), fails=None)
    swarm.shoal("rollback --to 1", fails=None)
    swarm.pass_seconds(15)
    runs = len(swarm.places("shop_a"))
    if " is live" not in printed:
        found = SERVER if runs else "the server stays down"
    elif behaviour == RUNS:
        found = "an exit with 0 is live"
    else:
        starts = [line for line in swarm.journal if line.startswith("+shop_a.")]
        found = ONE_SHOT if len(starts) == 2 else "it runs again"
    assert (was_waited_for, found) == (waits, outcome)
