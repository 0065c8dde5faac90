"""What a node does for a swarm that looks after itself: it collects images, and reports its disk and its load."""
