"""What is made of echoes of other nodes, without a wire."""

from shoal.network.kernel.icmp_probe import (
    DAY_MS,
    _checksum,
    icmp_packet,
    skew_ms,
)


def test_skew_is_told_from_the_middle_of_the_exchange_and_over_midnight():
    assert skew_ms(1000, 1010, 1020) == 0
    assert skew_ms(1000, 6010, 1020) == 5000
    assert skew_ms(DAY_MS - 10, 0, 10) == 0
    assert skew_ms(5, DAY_MS - 1000, 5) == -1005


def test_a_packet_with_its_checksum_sums_to_nothing():
    for body in (b"", b"x", b"abcd"):
        assert _checksum(icmp_packet(8, 0x1234, 7, body)) == 0
