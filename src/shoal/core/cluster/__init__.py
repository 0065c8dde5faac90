"""The swarm itself and its nodes: their first objects, their validation, and what earlier releases don't know."""
