"""Reads Traefik's labels as routes. What isn't understood is refused by name: ignoring it could expose a service."""
