"""Which copies of each volume and folder exist, and which of them is the current one (adr/0013).

Nodes stamp their directories (`stamps.py`). The leader compares the stamps with its records (`generations.py`), which
everybody reads through `catalog.py`.
"""
