"""A lab: a complete swarm on one machine, with a network namespace, a host name and a shoald for each node.

`plan.py` decides names and addresses; `kernel.py`, `processes.py` and `swarm.py` create what is missing of them. So a
command that was interrupted can be repeated. Between commands, a lab is known by its file (`state.py`).
"""
