"""Gathers what a checkout has, so that `core/losses` can compare it with the live release."""
