"""Allocation of addresses and ports. What is free follows from the store's content; there are no separate records.

A node lists its own subnets in its description, and has the leader confirm a new one before it uses it.
"""
