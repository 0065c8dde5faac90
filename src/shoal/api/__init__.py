"""Docker's HTTP API: routes by noun, filters, views and streams.

A route decodes its request, calls the node or the manager, and has a view convert the result. Any manager answers reads
from its own store; a write is forwarded to the leader, once. Each `ShoalError` carries the status that its response
gets.
"""
