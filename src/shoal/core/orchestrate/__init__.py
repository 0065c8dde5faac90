"""Decides which tasks a service should have: pure functions of the service, its tasks and the nodes.

Each step of an update is derived from the tasks and `Service.update_status`. A restart during a failed update keeps its
revision, and a drain uses the order of updates. Tasks on a node that is down stay wanted until a replacement runs.
"""
