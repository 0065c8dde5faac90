"""A container's root filesystem and its mounts, before, during and after a run.

Files of images and containers are untrusted, so they are reached by descriptors, never by paths or recursion.
"""
