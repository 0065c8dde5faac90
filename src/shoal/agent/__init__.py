"""Runs the tasks assigned to this node.

`agent` keeps a session with the leader, and `worker` has a runner for each assigned task. A runner follows the state
machine in `core.tasks`: it prepares, starts and stops one container, and reports each state. Assignments and states are
kept in the task database, so tasks continue without a manager, and a restarted daemon adopts them. Secrets are kept in
memory only.
"""
