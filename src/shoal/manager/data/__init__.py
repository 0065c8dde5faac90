"""The leader's side of moves, backups and leases. Only `work.py` is imported before one of them is used."""
