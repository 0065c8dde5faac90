"""Which ports the tasks of a release must open, and which ones their routes reach."""
