"""Keeps a running database in its archive, and proves that it is there."""
