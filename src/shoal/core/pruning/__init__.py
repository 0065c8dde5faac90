"""What pruning may remove, and which images nodes remove by themselves.

Only images that were pulled for tasks, and those of earlier releases that have lost their names, are removed
automatically, and none without the leader's list of needed ones.
Tasks that have ended protect their volumes, even without their containers.
"""
