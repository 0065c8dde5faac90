"""The client for registries: endpoints, authentication, downloads and pushes."""
