"""The decisions about volumes and folders: where they are, who may use them, and how they are saved (adr/0013).

A *source* is a volume's name or a folder's path, and a *copy* is a source on one node. The source's *record* has its
copies and its *bindings*: the node of each slot, and whether the slot waits for it. Bindings are ordered by *rank*.
A node *stamps* its copies with *generations*, which are times. A copy that doesn't match its stamp has *damage*, and
the *care* that users have declared says what follows from that.
"""
