"""A node's pool: a reserved file with btrfs, which holds volumes and folders so that they can have snapshots.

DATA/pool/pool.img                      the file, mounted at `mount`
DATA/pool/folders/                      a file for each folder in the pool, with its path
DATA/pool/lease.json                    the terms of the pool's lease, if it has one
mount/live/STACK/                       a subvolume, so that one snapshot has all of a stack's data
mount/live/STACK/ENTRY/_data            a volume or folder, bind-mounted at its usual place
mount/snapshots/ORIGIN-STACK/ID/        this node's snapshots, and the standby copies of other nodes
mount/last/                             empty, and mounted on itself: see `freeze_order.py`
mount/records/ID.json                   says that a snapshot is complete, and what it has
"""
