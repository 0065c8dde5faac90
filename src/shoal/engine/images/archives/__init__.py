"""Reads layers and saved images. Nothing in such an archive leads outside its root, and all sizes have limits."""
