"""The leader's loops for images: auto-update, pruning, and copies of images that no registry has."""
