"""The leader's decisions about deployments (ADR 15).

A *deployment* is one run of `shoal deploy`, `stack deploy` or `rollback`, stored in its stack's `history.py`. Each
service gets a report (`service_reports.py`), and these make the *verdict*: live or failed (`verdict.py`). The service
that has made it fail is the *culprit*. An *undo* is the leader's own way back after that, in which each service either
*returns* or is *kept* on the new release (`undoing.py`). A *rollback* is one that a person asks for.

A migration can't go back, since its old spec would run again. It keeps the new one, which is marked as *withdrawn*.
"""
