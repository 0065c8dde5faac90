"""Random histories with lost clients, two deployers and changes of leader.

The rule: after a failed deployment, what was live before serves, or a finding says why not. In these histories nothing
stands in the way back, so only a service with data may keep another release, and the verdict must name it.
"""

import random

import pytest

from shoal.client.connection import DaemonUnreachable
from tests.seeds import further_seeds
from tests.sim.decisions.project import DATA, answers, at_request, deploy, outcomes, releases_of, service, site, write

FLAWS = ("crash:0.2", "crash:2", "crash:4.5")


class History:
    def __init__(self, swarm, seed):
        self.swarm, self.chance, self.release = swarm, random.Random(seed), 0
        self.replicas = self.chance.choice((1, 2, 3))
        self.good = {0}

    def services(self, flaws):
        return {
            "db": service(self.release, flaws.get("db"), **DATA),
            "web": site(self.release, flaws.get("web"), deploy={"replicas": self.replicas}),
            "worker": service(self.release, flaws.get("worker")),
        }

    def deploy(self):
        self.release += 1
        culprits = self.chance.sample(("db", "web", "worker"), self.chance.choice((0, 1, 1, 2)))
        self.good |= set() if culprits else {self.release}
        write(**self.services({name: self.chance.choice(FLAWS) for name in culprits}))
        # the history then tells the release of each deployment
        with pytest.MonkeyPatch.context() as patches:
            patches.setenv("SUDO_USER", str(self.release))
            self.swarm.shoal("deploy --resolve-image never", fails=None)

    def lose_client(self):
        raise DaemonUnreachable("the lid is closed")

    def interrupt(self):
        raise KeyboardInterrupt

    def doze(self):
        self.swarm.pass_seconds(self.chance.choice((3, 25)))

    def step(self):
        """Deploy once or twice, and let something happen at a random request of each command."""
        for _ in range(self.chance.choice((1, 2))):
            mishaps = (self.lose_client, self.interrupt, self.doze, self.swarm.change_leader, self.deploy)
            mishap, skip = self.chance.choice(mishaps), self.chance.choice((*range(6), 15, 30))
            print(f"{mishap.__name__} after {skip}")
            with at_request("POST .*/release|.*/deployments", mishap, skip, lasts=mishap == self.lose_client):
                self.deploy()
            if self.chance.random() < 0.3:
                self.swarm.change_leader()

    def check(self):
        swarm = self.swarm
        swarm.until(lambda: "running" not in outcomes(swarm), 120)
        swarm.pass_seconds(2)
        listed = swarm.get("/shoal/stacks/shop/deployments")
        live = next(each for each in listed if each["Outcome"] == "live")
        release = int(live["Author"].partition("@")[0]) if live["Number"] > 1 else 0
        assert release in self.good
        assert (answers(swarm), releases_of(swarm, "worker")) == ([release] * self.replicas, [release])
        later = [swarm.get(f"/shoal/stacks/shop/deployments/{each['Number']}") for each in listed[: listed.index(live)]]
        (database,) = releases_of(swarm, "db")
        assert database == release or (database > release and any("shop_db" in each["Kept"] for each in later))
        if not later or later[0]["Failure"]["Service"]:
            assert any(each.needs_person for each in swarm.findings()) is bool(later)


@pytest.mark.parametrize("seed", [1, 2, *further_seeds(3, 41, new_count=4)])
def test_what_was_live_serves_after_a_failed_deployment(swarm, seed):
    swarm.promote("h2", "h3")
    history = History(swarm, seed)
    deploy(swarm, **history.services({}))
    for _ in range(5):
        history.step()
        history.check()
