"""The client's side of stacks: files are read and checked, compared with the swarm, and deployed or undone."""
