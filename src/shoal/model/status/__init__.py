"""Findings, their kinds, the facts that `shoal doctor` gathers, and what nodes have used."""
