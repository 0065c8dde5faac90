"""The archive: what writes to it, what checks it, and which of its times can be restored."""
