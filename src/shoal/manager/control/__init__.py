"""Users' changes. Each is validated, planned from a view of the store, and written as one entry.

`stack plan` runs the deployment on a copy of the store. A rollback returns to the spec that last ran, with its images
and the data of its secrets and configs.
"""
