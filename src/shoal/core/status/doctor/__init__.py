"""Judges the facts that `shoal doctor` has gathered. Each finding has a remedy."""
