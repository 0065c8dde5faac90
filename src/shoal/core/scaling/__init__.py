"""Services whose number of replicas follows their load.

The number is `Service.scaling` and in no revision, so read it with `wanted_replicas`. Measurements stay in memory.
"""
