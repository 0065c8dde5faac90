"""The node's side of moves, backups and restores. Only `requests.py` is imported before one of them happens."""
