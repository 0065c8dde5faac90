"""The host's own firewall, and the administrator's rules for traffic of containers.

Accepting rules are inserted into other programs' chains, because a drop in nftables is final.
"""
