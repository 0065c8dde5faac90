"""The commands for the volumes of the whole swarm: where they are, moves, drains, backups and restores."""
