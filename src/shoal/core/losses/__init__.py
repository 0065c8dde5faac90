"""Compares a new release with the live one, and lists what production would lose. Pure."""
