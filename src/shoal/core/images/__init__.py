"""Auto-update, `docker commit`, and the images that nodes share without a registry.

Nodes list such images in their descriptions, and managers serve them like a registry on the node port. Rolled-back
digests are stored, so auto-update doesn't deploy them again.
"""
