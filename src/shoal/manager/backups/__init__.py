"""The leader's side of backups and rehearsals. Imported when a swarm first uses them."""
