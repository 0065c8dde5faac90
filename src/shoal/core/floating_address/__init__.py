"""An address that moves to a healthy node, and the job that tells a provider or DNS about it."""
