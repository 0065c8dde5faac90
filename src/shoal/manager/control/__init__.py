"""Users' changes. Each is validated, planned from a view of the store, and written as one entry."""
