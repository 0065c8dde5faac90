"""What the leader makes of deployments, undos and rollbacks, on the simulated swarm."""
