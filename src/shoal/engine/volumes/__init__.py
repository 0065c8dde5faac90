"""The named volumes of one node.

Removal is a single rename. Mounts run in threads of their own, since a server may not answer.
"""
