"""Watches this node's paths to other nodes (decisions: `core/paths`).

`watch.py` has the loop, `probing.py` what it does for one path, and `tunnels.py` the sockets that carry the probes.
`open_tunnels.py` finds the links for these sockets.
"""
