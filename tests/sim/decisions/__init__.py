"""What the leader decides, as users of the `shoal` command see it. `tests.sim.swarm` describes the fixture."""
