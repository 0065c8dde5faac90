"""The leader's side of volume moves, restores and leases."""
