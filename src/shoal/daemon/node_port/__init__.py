"""What a manager serves to other nodes on port 2377, and how it forwards requests to the leader."""
