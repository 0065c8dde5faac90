"""What people do with deployed services: deployments and their history (ADR 15), and one-off tasks."""
