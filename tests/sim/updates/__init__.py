"""What updates do to replicas, ports and protections, with the fixture `swarm`."""
