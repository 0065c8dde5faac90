"""The client's part of a deployment: `shoal deploy`, `stack deploy` and `rollback`.

A deployment (`workflow`) waits for its `turn`. Then come `reading`, `uploading`, the `plan`, `asking` and `sending`.
The leader writes the `release` and reaches the verdict, which the client only shows (`following`).
"""
