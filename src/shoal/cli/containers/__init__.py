"""What the commands for containers do with the name of a service."""
