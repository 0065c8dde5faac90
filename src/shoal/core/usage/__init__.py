"""The last hour and week of what nodes and services use: processor, memory, requests."""
