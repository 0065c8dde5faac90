"""Standby copies: which data goes into a pool, which node has its copy, and what a failover does (docs/adr/0029)."""
