"""The state and the pace of TCP connections."""
