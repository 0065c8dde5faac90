"""No connection fails because rules change while its first packet passes through them.

The moment lasts microseconds, so these tests make thousands of changes, under thousands of connections a second.
Waiting for an attempt after each change ensures that no packet meets two changes.
"""

import contextlib
import os

import pytest

from shoal.network.kernel import namespace, nfnetlink
from shoal.network.kernel.netlink import NETFILTER, Socket
from shoal.network.overlay.vips import change_batch, full_table_batch, selectors_of
from shoal.network.overlay_state import VipBackends
from tests.system.network.testbed import HOST_ADDRESS, port, run

pytestmark = pytest.mark.root

BACKENDS = ("10.0.0.11", "10.0.0.12", "10.0.0.13")
VIRTUAL_IP = "10.0.1.2"


def test_the_backends_of_a_published_port_change(place):
    driver = place.drive()
    for address in BACKENDS:
        place.accept(driver.attach(f"task-{address}", address)["path"], 80)
    driver.set_ingress(1, port("tcp", 8080, 80, *BACKENDS))
    outcomes = place.knock(place.client_path, HOST_ADDRESS, 8080)
    for version in range(2, 1500):
        driver.set_ingress(version, port("tcp", 8080, 80, *BACKENDS[: 3 if version % 2 else 1]))
        outcomes()
    assert list(outcomes()) == ["connected"], outcomes()


@contextlib.contextmanager
def rules_of(path):
    own, other = namespace.open_current(), os.open(path, os.O_RDONLY)
    try:
        with namespace.entered(other, own):
            channel = Socket(NETFILTER)
    finally:
        os.close(own)
        os.close(other)
    with contextlib.closing(channel):
        yield channel


def test_the_backends_of_a_virtual_address_change(place):
    # nothing listens at the virtual address itself, so a connection that isn't translated is refused
    for address in (*BACKENDS, VIRTUAL_IP):
        run("ip", "-n", place.client, "address", "add", f"{address}/32", "dev", "lo")
    for address in BACKENDS:
        place.accept(place.client_path, 80, address)
    few, all_ = ({VIRTUAL_IP: VipBackends(virtual_ip=VIRTUAL_IP, addresses=BACKENDS[:count])} for count in (1, 3))
    batches = [change_batch(all_, few).finish(), change_batch(few, all_).finish()]
    with rules_of(place.client_path) as rules:
        nfnetlink.commit(rules, full_table_batch(few))
        nfnetlink.commit(rules, change_batch(few, all_, selectors_of(all_.values())))
        outcomes = place.knock(place.client_path, VIRTUAL_IP, 80)
        for batch in batches * 5000:
            rules.send_batch(*batch)
            outcomes()
    assert list(outcomes()) == ["connected"], outcomes()
