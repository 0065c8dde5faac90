"""The node's side of volume moves, and its checks of volumes."""
