"""`shoal deploy`: builds and writes a project, and then shows what the leader makes of it."""
