"""The routes that a node reports."""

from shoal.daemon.host.routes import MAX_NETWORKS, parse_routes

HEAD = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n"


def _line(destination: str, mask: str) -> str:
    return f"eth0\t{destination}\t00000000\t0001\t0\t0\t0\t{mask}\t0\t0\t0\n"


def test_routes_without_default_and_host_routes() -> None:
    lines = (
        _line("00000000", "00000000"),
        _line("004DA8C0", "00FFFFFF"),
        _line("0000000A", "0000FEFF"),
        _line("0501010A", "FFFFFFFF"),
        "eth0\t0000",
    )
    assert parse_routes(HEAD + "".join(lines)) == ("10.0.0.0/15", "192.168.77.0/24")
    assert parse_routes("") == ()


def test_number_of_reported_routes_is_limited() -> None:
    lines = "".join(
        _line(f"00{number:02X}00{first:02X}", "00FFFFFF") for first in (10, 11) for number in range(0, 256, 2)
    )
    assert len(parse_routes(HEAD + lines)) == MAX_NETWORKS
