"""Converts the services of a project to specs, and warns where a swarm behaves differently from Compose."""
