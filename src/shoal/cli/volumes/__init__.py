"""The commands for the volumes of the whole swarm: where they are, moves and drains."""
