"""Moves and restores of volumes: what belongs together, where it may go, and what each step writes to the store."""
