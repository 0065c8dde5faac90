"""A pure swarm with standby copies, in which a test plays the pools and the rounds by hand."""

from __future__ import annotations

from shoal.core.data.standby.copies import (
    choose_standby,
    possible_keys,
    services_of_copy,
    sources_to_copy,
    wanted_standby,
)
from shoal.core.data.standby.failover import Failover, plan_failovers
from shoal.core.data.standby.findings import standby_findings
from shoal.core.data.standby.pooling import yet_to_enter_pool
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import ManagerStatus
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState
from shoal.model.volumes.standby import NODE_POOLS, STANDBYS, NodePool, PooledSource, PoolSnapshot, Standby
from tests.unit.volumes.swarm import DataSwarm


def wanted_standbys(view, now_ns: int) -> dict[str, Standby]:
    return {key: standby for key in sorted(possible_keys(view)) if (standby := wanted_standby(view, key, now_ns))}


def in_stack(stack: str, spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, labels={**spec.labels, "com.docker.stack.namespace": stack})


class StandbySwarm(DataSwarm):
    def __init__(self, *specs: ServiceSpec, node_count: int = 3) -> None:
        super().__init__(*specs, node_count=node_count)
        self.set_labels(standby="true")
        for node in list(self.view.nodes()):
            self.set_pool(node.id, stacks=yet_to_enter_pool(self.view, node.id))
        self.settle_standbys()
        self.home = self.places(specs[0].name)[0]

    def settle_standbys(self) -> None:
        wanted = wanted_standbys(self.view, self.now_ns)
        for key in STANDBYS.all(self.view).keys() - wanted.keys():
            self.apply(STANDBYS.remove(self.view, key))
        for key, standby in wanted.items():
            self.apply(STANDBYS.put(self.view, key, standby))

    def set_labels(self, **labels: str) -> None:
        cluster, named = self.view.cluster(), {f"shoal.{name.replace('_', '.')}": text for name, text in labels.items()}
        self.apply(Replace(object=replace(cluster, spec=replace(cluster.spec, labels=named))))

    def set_pool(self, node_id: str, **changes: object) -> None:
        pool = replace(NODE_POOLS.get(self.view, node_id) or NodePool(), **changes)
        self.apply(NODE_POOLS.put(self.view, node_id, pool))

    def set_state(self, node_id: str, state: NodeState, cause: str = "") -> None:
        self.change_node(node_id, status=replace(self.node(node_id).status, state=state, cause=cause))

    def promote(self, node_id: str) -> None:
        self.change_node(node_id, manager_status=ManagerStatus(raft_id=len(node_id), address=f"{node_id}:2377"))

    @property
    def standby(self) -> Standby:
        return next(each for each in STANDBYS.all(self.view).values() if each.node_id == self.home)

    def change_standby(self, **changes: object) -> None:
        self.apply(STANDBYS.put(self.view, self.standby.key, replace(self.standby, **changes)))

    def _choose(self, standby: Standby):
        return choose_standby(self.view, standby, self.now_ns, services_of_copy(self.view, standby))

    def target(self) -> str:
        node = self._choose(self.standby)
        return node.id if node is not None else ""

    def copy(self) -> None:
        for key, standby in STANDBYS.all(self.view).items():
            target, sources = self._choose(standby), sources_to_copy(self.view, standby)
            self.apply(STANDBYS.put(self.view, key, replace(standby, standby_id=target.id, sources=sources)))

    def failovers(self) -> list[Failover]:
        copies = {
            key: PoolSnapshot(
                id=f"of-{each.stack}",
                stack=each.stack,
                at_ns=self.now_ns,
                sources=dict.fromkeys(each.sources, PooledSource(entry="entry")),
            )
            for key, each in STANDBYS.all(self.view).items()
        }
        return plan_failovers(self.view, self.home, copies, iter(self.new_id, None), self.now_ns)

    def findings(self) -> dict[str, str]:
        return {finding.cause: finding.text for finding in standby_findings(self.view, self.now_ns)}
