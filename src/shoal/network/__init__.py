"""The network of one node: namespaces, links, balancing by nftables.

The node is told what should exist, and makes the kernel match it. The kernel carries the traffic, so it flows while the
daemon is down. Every namespace, link and table has a name by which the next daemon finds and adopts it.
"""
