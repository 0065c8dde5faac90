"""Services whose number of replicas follows their load."""
