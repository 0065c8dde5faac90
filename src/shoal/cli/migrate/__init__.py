"""`shoal migrate`. `switching` runs on a manager of both swarms, everything else on the user's machine.

A process on a manager carries out a switch, and reaches other nodes through the leader. Its state is in Docker's swarm.
"""
