"""A task on its node: its state machine, and the container that it becomes."""
