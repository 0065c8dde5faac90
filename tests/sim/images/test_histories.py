"""Every release that Shoal offers can start, with its own image: through prunes, full disks, outages and lost hosts."""

import random

import pytest

from shoal.lib.units import SECOND_NS
from tests.seeds import further_seeds

STEPS = 10
# for the copies that a step calls for
SETTLING_SECONDS = 8


class History:
    """`live`: by service, the number of the release that must run. `releases`: that for each deployment."""

    def __init__(self, shop, seed):
        self.shop, self.swarm, self.chance = shop, shop.swarm, random.Random(seed)
        self.live, self.releases = {}, {}
        for host in shop.hosts:
            host.clock_error_ns = self.chance.randint(-3600, 3600) * SECOND_NS

    def deployments(self):
        return self.swarm.get("/shoal/stacks/shop/deployments")

    def note(self, live):
        self.live = self.releases[self.deployments()[0]["Number"]] = live

    def release(self):
        self.shop.builder = self.chance.choice([host for host in self.shop.hosts if not host.is_full])
        self.shop.release()
        self.note({"web": self.shop.last, "api": self.shop.last if self.shop.registry.is_up else self.live["api"]})

    def restart(self):
        self.swarm.shoal(f"service update --no-resolve-image --force shop_{self.chance.choice(['web', 'api'])}")

    def prune(self):
        for host in self.chance.sample(self.shop.hosts, self.chance.randint(2, 4)):
            host.prune()

    def fill_disk(self):
        full = self.chance.choice(self.shop.hosts)
        for host in self.shop.hosts:
            host.is_full = host is full

    def switch_registry(self):
        self.shop.registry.is_up = not self.shop.registry.is_up

    def lose_host(self):
        """It comes back empty. The only manager loses just its images."""
        host = self.chance.choice(self.shop.hosts)
        host.power_off()
        host.images.stored.clear()
        if host is not self.shop.hosts[0]:
            self.swarm.pass_seconds(30)
            self.check()
        self.swarm.switch_on(host)

    def roll_back(self):
        if len(self.releases) > 1 and not self.deployments()[0]["Note"]:
            self.swarm.shoal("rollback")
            self.note(self.releases[int(self.deployments()[0]["Note"].split()[-1])])

    def roll_back_further(self):
        """An older pulled image may need its registry."""
        self.shop.registry.is_up = True
        rows = [row for row in self.deployments()[1:] if self.releases.get(row["Number"], self.live) != self.live]
        if rows:
            row = self.chance.choice(rows)
            self.swarm.shoal(f"rollback --to {row['Number']}", fails=bool(row["LostImages"]))
            if not row["LostImages"]:
                self.note(self.releases[row["Number"]])

    def check(self):
        for service, number in self.live.items():
            self.shop.await_image(f"shop_{service}", f"{service} {number}")

    def go_on(self):
        faults = (self.restart, self.prune, self.fill_disk, self.switch_registry, self.lose_host, self.lose_host)
        steps = (*faults, self.release, self.release, self.roll_back, self.roll_back_further)
        for step in (self.release, *self.chance.choices(steps, k=STEPS), self.roll_back):
            print(f"-- {step.__name__}")
            step()
            self.swarm.pass_seconds(SETTLING_SECONDS)
            self.check()


@pytest.mark.parametrize("seed", [*range(4), *further_seeds(4, 500, new_count=4)], ids="seed_{}".format)
def test_every_release_that_is_offered_can_start_with_its_own_image(shop, seed):
    History(shop, seed).go_on()
