"""All decisions, as pure functions. No I/O, clocks or randomness.

A function gets objects or a read-only view of the swarm, and the time. It returns what is to be done, as data, with the
reason. The same input always gives the same plan, so a new leader comes to the conclusions of the old one, and a
simulation can repeat any history.
"""
