"""The pace of bulk data."""

import socket
import subprocess

import pytest

from shoal.engine.volumes.transfer import uploads
from shoal.lib.tcp.short_queues import MIN_BYTES_PER_SECOND, UNLIMITED, next_bytes_per_second
from shoal.lib.tcp.state import TcpState


@pytest.mark.parametrize("capacity", [250_000, 1_250_000, 100_000_000])
def test_pacing_uses_a_link_and_empties_its_queue(capacity: int) -> None:
    rate, queue_seconds, history = UNLIMITED, 2.0, []
    for _ in range(400):
        delivered = capacity if queue_seconds else min(rate, capacity)
        state = TcpState(
            round_trip_us=30_000 + int(queue_seconds * 1e6),
            min_round_trip_us=30_000,
            max_bytes_per_second=rate,
            delivered_bytes_per_second=delivered,
        )
        rate = next_bytes_per_second(state)
        queue_seconds = max(0.0, queue_seconds + 0.1 * (rate / capacity - 1))
        history.append((queue_seconds, delivered))
    assert max(queue for queue, _ in history[100:]) < 0.2
    assert sum(delivered for _, delivered in history) > 0.8 * capacity * len(history)


def test_a_queue_that_others_fill_does_not_stop_a_transfer() -> None:
    state = TcpState(round_trip_us=2_000_000, max_bytes_per_second=UNLIMITED)
    assert next_bytes_per_second(state) == MIN_BYTES_PER_SECOND


def test_the_connections_of_a_program_and_its_children_are_adjusted(monkeypatch: pytest.MonkeyPatch) -> None:
    paced = []
    monkeypatch.setattr(uploads, "use_bbr", lambda _connection: False)
    monkeypatch.setattr(uploads, "pace", lambda connection: paced.append(connection.getsockname()))
    with (
        socket.create_server(("127.0.0.1", 0)) as inherited,
        subprocess.Popen(
            ["sh", "-c", "(echo; read line); :"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=[inherited.fileno()],
        ) as program,
    ):
        program.stdout.readline()
        uploads._adjust(program.pid)
        assert paced.count(inherited.getsockname()) == 2
