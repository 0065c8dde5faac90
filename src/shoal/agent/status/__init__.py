"""What a node reports for `shoal status`: the results of its own checks, and full disks."""
