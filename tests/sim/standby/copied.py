"""Services of the simulated swarm that have their data on h2, and a standby copy of it."""

from __future__ import annotations

from shoal.core.data.standby.findings import Protection, protection_of
from shoal.core.data.volumes.moves.groups import Groups
from shoal.model.base import replace
from shoal.model.specs import Placement, ServiceSpec
from shoal.model.status.kinds import STANDBY
from tests.sim.swarm.swarm import Swarm

ONLY_AT_HOME = Placement(constraints=("node.hostname==h2",))


def in_stack(stack: str, spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, labels={**spec.labels, "com.docker.stack.namespace": stack})


class Copied:
    def __init__(self, swarm: Swarm, *specs: ServiceSpec, flags: str = "--standby") -> None:
        self.swarm, self.home = swarm, swarm.hosts["h2"]
        swarm.shoal(f"swarm update {flags}")
        for spec in specs:
            at_home = replace(spec, labels={"shoal.home": "h2", "shoal.stateful": "true", **spec.labels})
            swarm.world.run(swarm.leader.manager.control.create_service(at_home))
            swarm.until(lambda name=spec.name: swarm.places(name))
        swarm.pass_seconds(25)

    @property
    def standby(self):
        (name,) = {each["Standby"] for each in self.copies() if each["Node"] == "h2"}
        return self.swarm.hosts[name]

    def copies(self) -> list[dict]:
        return self.swarm.get("/shoal/standby")["Copies"]

    def findings(self) -> dict[str, str]:
        return {each.cause: each.text for each in self.swarm.findings() if each.kind == STANDBY}

    def protection(self, source: str) -> Protection | None:
        store = self.swarm.store
        return protection_of(store.view, Groups(store.view), source, self.home.node_id, store.clock.now_ns())

    def lose_home(self) -> None:
        self.home.power_off()
        self.swarm.pass_seconds(30)

    def failovers(self) -> list[tuple[list[str], str]]:
        """Return the volumes and the obstacle of each."""
        planned = self.swarm.post(f"/shoal/nodes/{self.home.node_id}/failover", dryRun=True)["Failovers"]
        return [(each["Volumes"], each["Obstacle"]) for each in planned]

    def fail_over(self, *, fails: bool = False) -> str:
        said = self.swarm.shoal("node failover --accept-losses h2", fails=fails)
        self.swarm.pass_seconds(15)
        return said

    def lose_volume(self, name: str) -> None:
        self.home.power_off()
        self.home.volumes.lose(name)
        self.swarm.switch_on(self.home)
        self.swarm.pass_seconds(20)
