"""Finds the inputs of the live release that a checkout lacks, as effects with their evidence. Pure."""
