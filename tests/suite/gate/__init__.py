"""`scripts/test --gate`: all that a release needs, on one tree."""
