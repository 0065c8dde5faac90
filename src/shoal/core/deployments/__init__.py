"""What people do with deployed services: one-off tasks, and the history of a stack."""
