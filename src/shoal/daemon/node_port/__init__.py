"""What a manager serves to other nodes on port 2377, and how it forwards requests to the leader.

Removed nodes are refused because the store lacks them, so there is no revocation list.
"""
