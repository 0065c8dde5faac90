"""What a service's spec means: validation, defaults, Shoal's own labels, constraints and dependencies."""
