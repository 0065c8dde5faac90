"""The leader's side of leases: those of tasks on shared storage, and those of pools with automatic failovers."""
