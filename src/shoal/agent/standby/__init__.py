"""A node's part in standby copies: its pool, the copies that it sends and holds, and its lease."""
