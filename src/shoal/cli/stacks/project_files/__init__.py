"""Gives the relative mounts of a stack the files of its project (ADR 16)."""
