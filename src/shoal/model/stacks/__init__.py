"""What the swarm stores about the services and releases of stacks, beside their specs."""
