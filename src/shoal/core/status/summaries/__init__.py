"""Sums up the failures that have one cause."""
