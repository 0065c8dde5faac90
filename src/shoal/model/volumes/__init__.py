"""Moves, backups and leases: what the store keeps about them, and what the leader asks of nodes."""
