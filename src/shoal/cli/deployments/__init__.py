"""The client's part of a deployment: `shoal deploy` (`project.py`), `stack deploy` (`stack.py`) and `rollback`.

A deployment waits for its `turn`, goes through `preparation`, and is entered in the history (`recording`) around its
`writing`. The leader then reaches the verdict, which the client only shows (`following`).
"""
