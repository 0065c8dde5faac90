"""Containers and networks that belong to no swarm service: `docker run` and what goes with it.

The engine runs containers and knows no policy. This package connects them to networks, restarts and removes them, as
`core.standalone` decides.
"""
