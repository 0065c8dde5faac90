"""Decides about the variables that the swarm keeps for a stack (docs/adr/0025)."""
