"""The leader's part of a swarm that looks after itself: disks, notifications, scaling, and following tags."""
