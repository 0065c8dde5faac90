"""Decides how hosts that are reached by SSH become a swarm, and in which order they are upgraded."""
