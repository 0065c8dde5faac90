"""Backups of volumes and of the swarm's state: their settings, when they are due, and what is wrong with them."""
