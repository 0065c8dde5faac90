"""The addresses at which other nodes reach this one."""

import pytest

from shoal.daemon.settings.addresses import data_path_host, is_for_guests


@pytest.mark.parametrize(
    ("asked", "advertised", "host"),
    [
        ("", "10.0.0.5:2377", "10.0.0.5"),
        ("10.9.0.5", "10.0.0.5:2377", "10.9.0.5"),
        # joined without --advertise-addr: managers use the address they see
        ("", "0.0.0.0:2377", ""),
        ("", "[::]:2377", ""),
    ],
)
def test_data_path_host(asked, advertised, host):
    assert data_path_host(asked, advertised) == host


def test_only_guest_interfaces_are_ignored():
    uplinks = ("eth0", "vlan10", "vmbr0", "venet0", "br-lan", "bridge0", "virtual0", "wg0")
    guests = (
        "ingh-0123ab",
        "shl0123ab-abcde",
        "docker0",
        "docker_gwbridge",
        "br-0123456789ab",
        "veth12ab34f",
        "virbr0",
        "vmnet8",
    )
    assert [name for name in (*uplinks, *guests) if is_for_guests(name)] == list(guests)
