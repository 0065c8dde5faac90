"""Decides how the services of a Docker Swarm move to Shoal on the same hosts, and back. Objects are the API's JSON."""
