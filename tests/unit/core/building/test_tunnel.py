"""The call that carries a build's session, against the server of the library h2."""

from __future__ import annotations

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, PingAckReceived, RequestReceived, StreamEnded
from h2.settings import SettingCodes

from shoal.builder.grpc import RESPONSE_HEADERS, call_headers, frame
from shoal.core.build.protobuf import Message
from shoal.core.build.tunnel import ENDING, FRAME_BYTES, STREAM, WINDOW_BYTES, Tunnel, opening
from shoal.errors import InvalidArgument


def message(data: bytes) -> bytes:
    return frame(Message().having(1, data).encode())


def connected() -> tuple[Tunnel, H2Connection]:
    tunnel, server = Tunnel(), H2Connection(H2Configuration(client_side=False))
    server.initiate_connection()
    server.receive_data(opening(call_headers("/Session")))
    server.send_headers(STREAM, RESPONSE_HEADERS)
    assert tunnel.receive(server.data_to_send()) == b""
    server.receive_data(tunnel.replies())
    return tunnel, server


@pytest.mark.parametrize("size", [126, 127, 300, 2 * FRAME_BYTES])
def test_headers_of_any_length_arrive(size: int) -> None:
    headers = [*call_headers("/Session"), (b"x-long", b"v" * size)]
    events = H2Connection(H2Configuration(client_side=False)).receive_data(opening(headers))
    assert [event.headers for event in events if isinstance(event, RequestReceived)] == [headers]


def test_no_more_is_sent_than_the_server_has_room_for() -> None:
    tunnel, server = connected()
    data = (bytes(range(251)) * 300)[: tunnel.capacity]
    events = server.receive_data(b"".join(tunnel.send(memoryview(data))))
    assert b"".join(event.data for event in events if isinstance(event, DataReceived)) == message(data)
    assert tunnel.capacity == 0
    server.increment_flow_control_window(5000)
    tunnel.receive(server.data_to_send())
    assert tunnel.capacity == 0, "the stream has a window of its own"
    server.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 65_535 + 1009})
    tunnel.receive(server.data_to_send())
    assert tunnel.capacity == 1000
    server.increment_flow_control_window(1000, STREAM)
    tunnel.receive(server.data_to_send())
    assert tunnel.capacity == 2000
    server.receive_data(tunnel.replies() + b"".join(tunnel.send(memoryview(bytes(2000)))))
    assert isinstance(server.receive_data(ENDING)[-1], StreamEnded)


def test_messages_arrive_however_they_are_split() -> None:
    tunnel, server = connected()
    both = message(b"first") + message(b"second")
    server.send_data(STREAM, both[:8], pad_length=3)
    server.ping(b"12345678")
    server.send_data(STREAM, both[8:])
    assert b"".join(tunnel.receive(bytes([byte])) for byte in server.data_to_send()) == b"firstsecond"
    assert [type(event) for event in server.receive_data(tunnel.replies())] == [PingAckReceived]
    assert not tunnel.has_ended


def test_the_server_gets_room_for_what_was_passed_on() -> None:
    tunnel, server = connected()
    data = bytes(16_000)
    for _ in range(WINDOW_BYTES // len(data) + 2):
        server.send_data(STREAM, message(data))
        assert tunnel.receive(server.data_to_send()) == data
        server.receive_data(tunnel.replies())


@pytest.mark.parametrize("is_reset", [False, True])
def test_the_end_is_noticed(is_reset: bool) -> None:
    tunnel, server = connected()
    if is_reset:
        server.reset_stream(STREAM)
    else:
        server.send_headers(STREAM, [(b"grpc-status", b"0")], end_stream=True)
    tunnel.receive(server.data_to_send())
    assert tunnel.has_ended


@pytest.mark.parametrize("prefix", [b"\1\0\0\0\0", b"\0\xff\0\0\0"])
def test_compressed_and_endless_messages_are_refused(prefix: bytes) -> None:
    tunnel, server = connected()
    server.send_data(STREAM, prefix)
    with pytest.raises(InvalidArgument, match="compressed or too long"):
        tunnel.receive(server.data_to_send())
