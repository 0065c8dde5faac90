"""The example that newcomers read works as printed."""

import textwrap

import tests.sim.swarm


def test_the_example_of_the_fixture(swarm):
    names = {}
    exec(textwrap.dedent(tests.sim.swarm.__doc__.split("\n\n")[1]), names)
    names["test_a_database_waits_for_its_host"](swarm)
