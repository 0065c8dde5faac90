"""The sockets on which Docker's API is served, with or without TLS."""
