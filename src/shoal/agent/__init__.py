"""Runs the tasks assigned to this node, and its standalone containers."""
