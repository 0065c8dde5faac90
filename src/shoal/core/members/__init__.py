"""Services that replicate their own data: Shoal keeps their majority, and leads clients to their primary.

The program elects and replicates; Shoal never promotes a task. `core/data/rebuilds.py` places and rebuilds members.
"""
