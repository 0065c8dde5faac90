"""The state of the swarm itself and of its nodes: their releases, shutdowns, and recovery from a backup."""
