"""Containers of `docker run`: a request becomes a configuration, with its networks and its restart policy."""
