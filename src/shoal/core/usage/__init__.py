"""The last hour of what nodes and services use: processor, memory, requests."""
