"""The drill's second application: a project as people write it for Docker Compose on one server."""
