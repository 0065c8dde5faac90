"""The tar files of layers: decompressing, unpacking, and packing them again."""
