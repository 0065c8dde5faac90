"""Containers and images of one node: runc, registries, overlayfs and the keeper.

The engine does what a container's owner asks for, and never restarts one by itself. Containers are children of the
keeper, which outlives the daemon and records their output and exits. So after a kill at any moment, the records on disk
and the keeper's list together give every container's state.
"""
