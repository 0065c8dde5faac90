"""How people are told about the findings of `core/status`."""
