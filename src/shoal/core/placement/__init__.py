"""Which nodes can run a task, and which of them suits it best. Used by the scheduler and by volume moves."""
