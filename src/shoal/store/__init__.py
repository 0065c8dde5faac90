"""The replicated store: tables, transactions and the change feed.

A write is planned from a view, proposed as one log entry, and takes effect when that is applied, completely or not at
all. Applying is deterministic and checks the entry's preconditions, so all managers have the same tables. Loops learn
of changes from the feed.

A task refers to a revision of its service and has no spec of its own. Events and the history are derived from log
entries and are part of snapshots, so they need no writes. Managers share a clock that never goes back.
"""
