"""What is made of echoes of other nodes, without a wire."""

import struct

from shoal.network.kernel.icmp_probe import (
    DAY_MS,
    FULL_ECHO,
    SHORT_ECHO,
    TIMESTAMP_ECHO,
    _checksum,
    _EchoExchange,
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


def packet(kind, exchange, sequence, body=b""):
    return b"\x45" + bytes(19) + struct.pack(">BBHHH", kind, 0, 0, exchange._identity, sequence) + body


def test_answers_are_taken_from_those_who_were_asked():
    exchange = _EchoExchange({2: "100.127.0.2", 3: "100.127.0.3"}, 1450)
    exchange.receive(packet(0, exchange, SHORT_ECHO), "100.127.0.2")
    exchange.receive(packet(0, exchange, FULL_ECHO), "100.127.0.9")
    exchange.receive(packet(14, exchange, TIMESTAMP_ECHO, struct.pack(">III", 0, 1 << 31, 0)), "100.127.0.2")
    answers = exchange.answers()
    assert (answers[2].answers, answers[2].passes_full_size, answers[2].skew_ms) == (True, False, None)
    assert not answers[3].answers
    assert ("100.127.0.2", TIMESTAMP_ECHO) not in exchange.missing
