"""Carries the deployments of stacks through: whose turn it is, the verdict, and the way back."""
