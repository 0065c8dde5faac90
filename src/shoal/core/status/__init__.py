"""The one list of what is wrong with a swarm, which all commands, pages, metrics and notifications show.

`survey.py` derives it. Nodes check themselves when the leader asks, and only changes are stored.
"""
