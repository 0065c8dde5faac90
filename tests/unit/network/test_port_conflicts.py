import os
import socket
from ipaddress import ip_address

import pytest
from structlog.testing import capture_logs

from shoal.core.status.doctor.diagnosis import examine_port_conflicts, is_good
from shoal.model.status.diagnosis import PortConflict
from shoal.network import port_conflicts
from shoal.network.ingress.port_state import BalancedPort, ForwardedPort, PortState
from shoal.network.port_conflicts import Claim, Listener, PortConflicts, conflicts


@pytest.mark.parametrize(
    ("claim", "address", "is_conflict"),
    [
        (Claim("tcp", 80), "127.0.0.53", True),
        (Claim("tcp", 80), "fd00::1", True),
        (Claim("udp", 80), "0.0.0.0", False),
        (Claim("tcp", 81), "0.0.0.0", False),
        (Claim("tcp", 80, "10.0.0.1"), "10.0.0.1", True),
        (Claim("tcp", 80, "10.0.0.1"), "10.0.0.2", False),
        (Claim("tcp", 80, "10.0.0.1"), "0.0.0.0", True),
        (Claim("tcp", 80, "10.0.0.1"), "::", True),
        (Claim("tcp", 80, "::1"), "0.0.0.0", False),
        (Claim("tcp", 80, ip_version=6), "10.0.0.1", False),
    ],
)
def test_a_conflict_needs_the_same_protocol_port_and_address(claim, address, is_conflict):
    assert bool(conflicts([claim], [Listener("tcp", ip_address(address), 80, 1)])) == is_conflict


@pytest.mark.parametrize(("protocol", "kind"), [("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)])
def test_a_listener_is_logged_once_and_reported_while_it_lasts(protocol, kind, monkeypatch):
    own = set()
    watcher = PortConflicts(lambda: set(own))
    with socket.socket(socket.AF_INET, kind) as other, capture_logs() as logged:
        other.bind(("127.0.0.1", 0))
        if protocol == "tcp":
            other.listen()
        number = other.getsockname()[1]
        in_mesh = PortState(balanced=(BalancedPort(protocol=protocol, published_port=number, target_port=1),))
        in_host_mode = PortState(
            forwarded=(ForwardedPort(protocol=protocol, published_port=number, address="172.17.0.2", target_port=1),)
        )
        watcher.watch(in_mesh)
        assert [each["port"] for each in logged] == [f"{number}/{protocol}"]
        found = watcher.find(in_host_mode)
        assert found == (PortConflict(port=f"{number}/{protocol}", address="127.0.0.1"),)
        assert not is_good(examine_port_conflicts(found))
        assert len(logged) == 1

        own.add(os.fstat(other.fileno()).st_ino)
        assert watcher.find(in_mesh) == ()
        own.clear()
        monkeypatch.setattr(port_conflicts, "RECHECK_SECONDS", -1.0)
        watcher.watch(in_mesh)
        assert len(logged) == 2, "a program that comes later"
    assert watcher.find(in_mesh) == ()
