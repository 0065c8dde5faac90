"""Routes: which requests on ports 80 and 443 go to which tasks, and which certificates they need.

A service's routes follow from its labels alone (`labels.py`, `traefik.py`), so a revision says all about its tasks.
`admission.py` checks them against the swarm, `targets.py` adds the tasks, and `certificates.py` decides when to order.
"""
