"""The parts of a cluster without Raft, certificates and files. Random histories and `tests.sim.swarm` combine them."""
