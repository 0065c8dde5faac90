"""The commands that back up, rehearse and restore."""
