"""Rewrites what earlier releases have stored, so that all other code knows one shape (docs/adr/0021). Pure.

`table.py` has the list for the swarm's state, and `node_files.py` what a node does with its own files. Nothing here is
about `shoal migrate`, which brings services over from Docker.
"""
