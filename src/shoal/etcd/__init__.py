"""A consensus engine that keeps the swarm's log in an existing etcd.

All managers follow the log and apply it. The leader holds a lease, and each of its writes requires in the same
transaction that it still leads, so a deposed leader can't append. Entries are encrypted before they leave the manager.
"""
