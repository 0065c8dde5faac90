"""A team deploys one project from several checkouts of a real git. Production is what the tasks really get."""
