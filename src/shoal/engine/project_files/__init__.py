"""Fills the mounts of a container with the files of its project, and keeps them up to date (ADR 16). Blocking."""
