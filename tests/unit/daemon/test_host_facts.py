"""Facts read from files of the host."""

import pytest

from shoal.daemon.doctor import host_facts
from shoal.daemon.doctor.host_facts import has_memory_controller, has_name_servers

STUB = "nameserver 127.0.0.53\noptions edns0\n"


@pytest.mark.parametrize(
    ("host", "resolved", "expected"),
    [
        (STUB, "nameserver 192.0.2.1\n", True),
        (STUB, "# nothing\n", False),
        ("nameserver 192.0.2.1\n", "", True),
        ("search example.org\n", "", False),
    ],
)
def test_has_name_servers(host, resolved, expected):
    assert has_name_servers(host, resolved) is expected


@pytest.mark.parametrize(
    ("unified", "controllers", "expected"),
    [
        ("cpuset cpu io memory pids\n", "", True),
        ("cpuset cpu io pids\n", "", False),
        ("", "#subsys_name hierarchy num_cgroups enabled\nmemory 5 12 1\n", True),
        ("", "#subsys_name hierarchy num_cgroups enabled\nmemory 0 12 0\n", False),
        ("", "#subsys_name hierarchy num_cgroups enabled\ncpu 2 12 1\n", False),
        ("", "", True),
    ],
)
def test_has_memory_controller(unified, controllers, expected):
    assert has_memory_controller(unified, controllers) is expected


@pytest.mark.parametrize(
    ("stored", "table", "is_missed"),
    [
        ("nftables inet fleet_ports input", "other", True),
        ("inet fleet_ports", "fleet_ports", False),
        ("ufw", "a", False),
    ],
)
def test_the_port_filter_is_missed_only_where_fleet_has_put_it(tmp_path, monkeypatch, stored, table, is_missed):
    (tmp_path / "firewall").write_text(f'{{"firewalls": ["{stored}"]}}')
    monkeypatch.setattr(host_facts, "FLEET_RULES", tmp_path / "firewall")
    monkeypatch.setattr(host_facts, "read_ruleset", lambda _: [{"table": {"family": "inet", "name": table}}])
    assert host_facts._inspect_firewall({}).lacks_port_filter == is_missed
