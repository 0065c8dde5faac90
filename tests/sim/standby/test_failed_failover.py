"""The remedy of a failed restore from a pool repeats what was attempted."""

from __future__ import annotations

import pytest

from shoal.core.status.moves import move_findings
from shoal.model.base import replace
from shoal.model.objects import node_name
from shoal.model.states import NodeState
from shoal.model.volumes.moves import MOVES, Phase
from tests.sim.standby.swarm import StandbySwarm
from tests.unit.volumes.swarm import spec_of


@pytest.mark.parametrize("state", [NodeState.DOWN, NodeState.READY])
def test_the_remedy_is_a_failover_while_the_source_is_down(state):
    swarm = StandbySwarm(spec_of())
    swarm.copy()
    swarm.set_state(swarm.home, NodeState.DOWN)
    ((_, move),) = swarm.failovers()
    failed = replace(move, phase=Phase.FAILED, error="no space", ended_at_ns=swarm.now_ns)
    swarm.apply(MOVES.put(swarm.view, move.id, failed))
    swarm.set_state(swarm.home, state)
    (finding,) = move_findings(swarm.view, swarm.now_ns)
    failover = f"shoal node failover {node_name(swarm.node(swarm.home), swarm.home)}"
    assert (failover in repr(finding)) == (state == NodeState.DOWN)
    assert ("shoal volume restore" in repr(finding)) == (state == NodeState.READY)
