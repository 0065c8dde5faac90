"""Routes: which requests on ports 80 and 443 go to which tasks, and which certificates they need.

A service's addresses follow from its labels alone (`labels.py`, `traefik/`). `references.py` adds what they need of
other services, `admission.py` checks them against the swarm, and `certificates.py` decides when to order.
"""
