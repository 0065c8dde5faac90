"""Where the data of tasks is, and what that means for them.

A slot's home is stored with the node. To the API, a renamed service is a new one, so renames are recognized by
similarity. The scheduler holds back tasks whose data is missing, and the node checks again.
"""
