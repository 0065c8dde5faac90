"""The paths between nodes, which may be slow, lossy or broken between two hosts only (adr/0018).

Each node probes its own paths: `history.py` turns the answers into a state, and `sizes.py` finds the largest packets
that pass. `backends.py` chooses tasks by these paths for all balancers, and `routes.py` applies that choice to routes.
None of this needs a leader. `reports.py` has what the leader hears and stores, and `links.py` what people see.
"""
