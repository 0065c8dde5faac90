"""Reads Compose files as one project. Every value keeps its file and line."""
