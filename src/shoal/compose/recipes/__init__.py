"""Replaces a service with a `provider` that Shoal knows by ordinary services. `shoal/recipes` runs inside them."""
