"""The swarm's past: which findings become incidents, and how the history is told to a person."""
