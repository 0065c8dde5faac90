"""The kinds of networks, their options, and their validation."""
