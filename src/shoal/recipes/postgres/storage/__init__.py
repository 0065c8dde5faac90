"""The archive in its bucket: what it has, and which of its times can be restored. Nothing here knows a server."""
