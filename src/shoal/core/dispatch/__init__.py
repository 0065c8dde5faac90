"""What each node is sent over its session: its tasks, and its part of the networks."""
