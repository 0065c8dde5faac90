"""The leader's part in standby copies: it tends the pools, relays the copies, renews leases and begins failovers."""
