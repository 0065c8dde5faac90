"""Shoal: a reimplementation of Docker Swarm mode. ARCHITECTURE.md is the map of the packages."""

__version__ = "0.10.0"
# the version of Docker that this one reports to clients and registries
DOCKER_VERSION = "28.2.2"
