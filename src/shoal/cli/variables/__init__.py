"""The work of `shoal env`. Other commands get a stack's variables by `cli/stacks/stored_variables.py`."""
