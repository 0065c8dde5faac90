"""The `shoal` command.

`grammar` finds the command, whose module is imported only then, so that the program starts quickly. Commands reach a
daemon through its HTTP API, as `docker` does; those that `docker` has, too, behave the same way.
"""
