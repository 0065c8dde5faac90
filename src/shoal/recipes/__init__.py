"""Programs that run inside the services which a `provider` entry stands for (see `compose/recipes`)."""
