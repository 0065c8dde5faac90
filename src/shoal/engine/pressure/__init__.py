"""Keeps containers from taking all of their host's memory and process ids, and tells who has tried."""
