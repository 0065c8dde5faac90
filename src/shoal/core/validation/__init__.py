"""Validates what users submit. It may import every feature, and no feature imports it."""
