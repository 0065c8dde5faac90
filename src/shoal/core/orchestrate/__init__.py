"""Decides which tasks a service should have: pure functions of the service, its tasks and the nodes.

An update follows the service's stored rollout. `phase.py` has its table of phases, `trial.py` judges a task, and
`slot_release.py` says which release a slot should run. `rollout.py` finds the events of tasks and of time,
`rollout_requests.py` those of people, and `update.py` replaces the tasks.

A drain uses the order of updates. Tasks on a node that is down stay wanted until a replacement runs.
"""
