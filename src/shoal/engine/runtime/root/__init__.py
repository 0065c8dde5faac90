"""A container's root filesystem and its mounts, before, during and after a run."""
