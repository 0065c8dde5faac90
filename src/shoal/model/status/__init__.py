"""Findings, their kinds, and the facts that `shoal doctor` gathers."""
