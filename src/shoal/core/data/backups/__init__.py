"""Backups of volumes and of the swarm's state: their settings, when they are due, and what is wrong with them.

The record of a volume's protection outlives its service. A folder's name is its path. Only the removal of old snapshots
needs exclusive use of a repository.
"""
