"""What the records mean for tasks: `first_decision.py` chooses a binding, `records.py` stores it, `homes.py` reads it.

The scheduler holds back tasks whose data is missing or damaged, and the node checks again.
"""
