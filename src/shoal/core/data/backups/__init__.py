"""Backups of volumes and of the swarm's state: their settings, when they are due, and what is wrong with them.

A *subject* is what one backup saves: a slot, or the swarm. Each *run* makes a snapshot of each of its volumes, or one
of a *dump*, the output of a command. A *rehearsal* is a test restore.

The record of a volume's protection outlives its service. A folder's name is its path. Only the removal of old snapshots
needs exclusive use of a repository.
"""
