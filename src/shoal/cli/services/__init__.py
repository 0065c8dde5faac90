"""The client's side of services: flags become a spec, which is sent, and followed until its tasks have converged."""
