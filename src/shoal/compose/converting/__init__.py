"""Converts the services of a project to specs, and warns where they must mean something else."""
