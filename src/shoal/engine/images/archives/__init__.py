"""The archives of `docker load`, `docker save` and `docker import`."""
