"""The decisions about volumes and folders: where they are, who may use them, and how they are saved (adr/0013)."""
