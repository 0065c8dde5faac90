"""Plugins for volumes, logs and networks: those of `docker plugin install`, and programs that run on the host.

The runtime starts them directly, not through the keeper, and they outlive `shoald`.
"""
