"""The leader's control loops. They keep no state that a new leader couldn't derive from the store."""
