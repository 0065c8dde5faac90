"""The group of managers: who belongs to it, how they reach each other, and the certificates of all nodes."""
