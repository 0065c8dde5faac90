"""Decides which webhook messages and heartbeats are sent about findings."""
