"""Where the data of tasks is, and what that means for them.

A slot's home follows from the records in `core/data/copies`. To the API, a renamed service is a new one, so renames are
recognized by similarity. The scheduler holds back tasks whose data is missing or damaged, and the node checks again.
"""
