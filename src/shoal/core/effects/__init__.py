"""Compares the live release of a stack with the wanted one, and says which of the effects are harmful. Pure."""
