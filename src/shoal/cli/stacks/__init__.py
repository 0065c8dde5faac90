"""Reads a stack from a checkout and the swarm, and provides its images and files. `cli/deployments` deploys it."""
