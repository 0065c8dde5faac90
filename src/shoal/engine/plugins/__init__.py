"""Plugins for volumes and logs: those of `docker plugin install`, and programs that run on the host."""
