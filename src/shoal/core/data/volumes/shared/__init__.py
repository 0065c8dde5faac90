"""Keeps a second writer off volumes on shared storage, such as a provider's disk or a file server."""
