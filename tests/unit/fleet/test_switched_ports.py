"""A switch only succeeds if the ports that answered before still do."""

import socket

import pytest

from shoal.cli.migrate.port_probe import check_ports
from shoal.errors import ShoalError


def test_a_silent_port_fails_unless_it_was_silent_before():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        endpoints, said = [server.getsockname(), deaf.getsockname()], []
        closed = f"at 127.0.0.1:{endpoints[1][1]}"
        with pytest.raises(ShoalError, match=f"{closed}$"):
            check_ports(endpoints, [], 0, said.append)
        check_ports(endpoints, endpoints[1:], 0, said.append)
        assert [closed in each for each in said] == [True]
