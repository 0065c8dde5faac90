"""Copies, tags and prunes of images, on simulated hosts."""
