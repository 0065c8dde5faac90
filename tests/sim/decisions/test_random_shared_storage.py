"""Random cuts, pauses, changes of leader and changes of the service never give a volume with a lease two writers."""

import random

import pytest

from tests.seeds import further_seeds
from tests.sim.decisions.shared_storage import Witness, database, deploy, writers

STEPS = 14
ANYWHERE = {"placement": {}}


class History:
    def __init__(self, swarm, seed):
        self.swarm, self.chance = swarm, random.Random(seed)
        self.name, self.release = "db", 1

    def some_host(self):
        """Prefer the host that writes."""
        return self.chance.choice([*self.swarm.hosts.values(), *writers(self.swarm) * 6])

    def cut_off(self):
        self.swarm.cut_off(self.some_host())

    def pause(self):
        if process := self.some_host().process:
            process.is_stopped = True

    def kill_daemon(self):
        self.some_host().kill()

    def reboot(self):
        self.swarm.reboot(self.some_host())

    def change_leader(self):
        self.swarm.world.leadership.depose()

    def repair(self):
        self.swarm.heal()
        for host in self.swarm.hosts.values():
            if host.process is None:
                self.swarm.switch_on(host)
            elif host.process.is_stopped:
                self.swarm.world.loop.resume(host.process)

    def takes_commands(self):
        term = self.swarm.world.elected()
        return term is not None and term.host.is_well

    def release_again(self):
        self.release += 1
        if self.takes_commands():
            services = {self.name: database(self.release, deploy=ANYWHERE)}
            deploy(self.swarm, "deploy --prune --timeout 5s", fails=None, **services)

    def rename(self):
        self.name = f"db{self.release}"
        self.release_again()

    def remove_and_release(self):
        if self.takes_commands():
            self.swarm.shoal("stack rm shop", fails=None)
            self.release_again()

    def restart(self):
        if self.takes_commands():
            self.swarm.shoal(f"service update -d --force shop_{self.name}", fails=None)

    def step(self):
        faults = (self.cut_off, self.cut_off, self.pause, self.kill_daemon, self.reboot, self.change_leader)
        changes = (self.release_again, self.rename, self.remove_and_release, self.restart)
        event = self.chance.choice((*faults, self.repair, self.repair, *changes))
        print(f"{self.swarm.world.loop.now:.0f} s: {event.__name__}")
        event()
        self.swarm.pass_seconds(self.chance.choice((0, 1, 4, 25, 58, 64, 80)))


@pytest.mark.parametrize("seed", [1, 2, 3, *further_seeds(4, 101, new_count=4)])
def test_a_volume_with_a_lease_never_has_two_writers(swarm, seed):
    swarm.promote("h2", "h3")
    witness, history = Witness(swarm), History(swarm, seed)
    deploy(swarm, db=database(deploy=ANYWHERE))
    for _ in range(STEPS):
        history.step()
    history.repair()
    swarm.pass_seconds(30)
    swarm.until(lambda: writers(swarm))
    assert not witness.overlaps
