"""Whose data a volume is, and who may write to it, in the simulated swarm."""
