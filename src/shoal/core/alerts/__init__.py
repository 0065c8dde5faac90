"""What needs a person, and how people are told about it."""
