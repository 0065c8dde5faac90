"""What the engine of a node deals with: containers, their streams, runtimes, plugins and volumes."""
