"""Hosts that are reached by SSH: `shoal fleet`. Runs on the user's machine, which needn't be Linux."""
