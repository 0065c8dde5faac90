"""Working with a disk that may be full, or hold trees that others made."""
