"""The node's side of backups, restores and rehearsals. Imported when the first one happens."""
