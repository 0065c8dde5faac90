"""The images of a node: content-addressed blobs and layers, an SQLite index, archives, and registries.

A layer is unpacked once for all images. Images that were pulled for tasks lack their blobs, which are rebuilt on
demand.
"""
