"""Consensus over bytes: knows neither the model nor the store.

`core` is the pure algorithm. `run_loop` gives it ticks and messages, writes its entries to an encrypted SQLite log, and
has committed ones applied in order. A manager whose write to the log fails stops taking part until it has read the file
again.
"""
