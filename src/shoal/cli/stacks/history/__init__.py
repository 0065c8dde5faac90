"""What a client does for the history of a stack: it takes its turn, and records its writes and its commit."""
