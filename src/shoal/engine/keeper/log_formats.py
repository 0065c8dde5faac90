"""Encodes lines for syslog, journald, GELF, Fluentd, Splunk and plugins, with the fields that Docker's drivers send."""

from __future__ import annotations

import json
import os
import struct
import time
import zlib
from typing import Any, NamedTuple

from shoal.core.build.protobuf import encode_number

# fits into an Ethernet frame, including the header of a chunk
_GELF_DATAGRAM_BYTES = 1420
_GELF_CHUNK_BYTES = _GELF_DATAGRAM_BYTES - 12
_GELF_MAX_CHUNKS = 128
# zlib's `wbits` selects the container format
_WINDOW_BITS = {"gzip": 31, "zlib": 15}
# a Fluentd message that asks for an acknowledgement ends with a token of this length, which the answer repeats
TOKEN_BYTES = 24


class Part(NamedTuple):
    """The place of a piece in a long line, by which receivers join the pieces."""

    id: str
    number: int
    is_last: bool


def syslog_line(settings: dict[str, Any], line: bytes, stream: str, at_ns: int) -> bytes:
    """Format a line for syslog. As with dockerd, the process id is that of the sender, not of the container."""
    seconds, fraction = divmod(at_ns, 1_000_000_000)
    priority, tag, pid = settings["priority"][stream], settings["tag"], os.getpid()
    is_rfc5424 = settings["format"].startswith("rfc5424")
    if is_rfc5424:
        digits = f".{fraction // 1000:06d}" if settings["format"] == "rfc5424micro" else ""
        stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
        head = f"<{priority}>1 {stamp}{digits}Z {settings['hostname']} {tag} {pid} {tag} - "
    else:
        host = f"{settings['hostname']} " if settings["format"] == "rfc3164" else ""
        # a stamp without a zone is in local time
        head = f"<{priority}>{time.strftime('%b %e %H:%M:%S', time.localtime(seconds))} {host}{tag}[{pid}]: "
    message = head.encode() + line + (b"\n" if settings.get("is_stream") else b"")
    # RFC 5425 puts the length in front
    return b"%d %b" % (len(message), message) if is_rfc5424 and settings.get("tls") else message


def journal_entry(settings: dict[str, Any], line: bytes, stream: str, part: Part | None = None) -> bytes:
    """Format a line in journald's native protocol, as a field with its length, since it may contain anything."""
    fields = {**settings["fields"], "PRIORITY": str(settings["priority"][stream])}
    if part is not None:
        fields |= {"CONTAINER_PARTIAL_ID": part.id, "CONTAINER_PARTIAL_ORDINAL": str(part.number)}
        fields["CONTAINER_PARTIAL_LAST"] = str(part.is_last).lower()
        if not part.is_last:
            fields["CONTAINER_PARTIAL_MESSAGE"] = "true"
    parts = [f"{name}={value}\n".encode() for name, value in fields.items() if "\n" not in value]
    return b"".join([*parts, b"MESSAGE\n", struct.pack("<Q", len(line)), line, b"\n"])


def gelf_messages(settings: dict[str, Any], line: bytes, stream: str, at_ns: int) -> list[bytes]:
    """Format a line in GELF 1.1: one message for TCP, or datagrams. The format has no empty messages."""
    if not line:
        return []
    fields = {
        "version": "1.1",
        "host": settings["hostname"],
        "short_message": line.decode("utf-8", "replace"),
        "timestamp": at_ns // 1_000_000 / 1000,
        "level": settings["priority"][stream],
        **settings["fields"],
    }
    message = json.dumps(fields, separators=(",", ":")).encode()
    if settings["is_stream"]:
        return [message + b"\0"]
    if settings["compression"] in _WINDOW_BITS:
        message = zlib.compress(message, settings["compression_level"], _WINDOW_BITS[settings["compression"]])
    if len(message) <= _GELF_DATAGRAM_BYTES:
        return [message]
    chunks = [message[start : start + _GELF_CHUNK_BYTES] for start in range(0, len(message), _GELF_CHUNK_BYTES)]
    if len(chunks) > _GELF_MAX_CHUNKS:
        return []  # receivers discard it; a line alone is never this long, only with huge labels
    head = b"\x1e\x0f" + os.urandom(8)
    return [head + bytes((number, len(chunks))) + chunk for number, chunk in enumerate(chunks)]


def fluentd_message(settings: dict[str, Any], line: bytes, stream: str, at_ns: int, part: Part | None) -> bytes:
    """Format a line in the message mode of Fluentd's forward protocol: tag, time, record and options in MessagePack.

    It is packed here because the keeper uses only the standard library.
    """
    seconds, fraction = divmod(at_ns, 1_000_000_000)
    at = (
        struct.pack(">BBII", 0xD7, 0, seconds, fraction)
        if settings["is_precise"]
        else struct.pack(">BI", 0xCE, seconds)
    )
    record = {"source": stream, "log": line.decode("utf-8", "replace"), **settings["fields"]}
    if part is not None:
        record |= {"partial_message": "true", "partial_id": part.id, "partial_ordinal": str(part.number)}
        record["partial_last"] = str(part.is_last).lower()
    options = {"chunk": os.urandom(TOKEN_BYTES // 2).hex()} if settings["is_acknowledged"] else {}
    return b"".join((b"\x94", _pack_text(settings["tag"]), at, _pack_map(record), _pack_map(options)))


def _pack_text(text: str) -> bytes:
    data = text.encode("utf-8", "replace")
    return struct.pack(">BI", 0xDB, len(data)) + data


def _pack_map(fields: dict[str, str]) -> bytes:
    pairs = (_pack_text(name) + _pack_text(value) for name, value in fields.items())
    return struct.pack(">BI", 0xDF, len(fields)) + b"".join(pairs)


def splunk_events(settings: dict[str, Any], line: bytes, stream: str, at_ns: int) -> list[bytes]:
    """Format a line for Splunk's event collector, which refuses a whole batch if one event is blank."""
    text, tag, fields = line.decode("utf-8", "replace"), settings["tag"], settings["fields"]
    if settings["format"] == "raw":
        if not text.strip():
            return []
        event = json.dumps(" ".join((*filter(None, (tag,)), *map("=".join, fields.items()), text)))
    else:
        rest = {"source": stream, **({"tag": tag} if tag else {}), **({"attrs": fields} if fields else {})}
        # JSON is passed on as it was written: its numbers may not survive being parsed
        written = text if settings["format"] == "json" and _is_json(text) else json.dumps(text)
        event = f'{{"line": {written}, {json.dumps(rest)[1:]}'
    seconds, fraction = divmod(at_ns, 1_000_000_000)
    envelope = {"time": f"{seconds}.{fraction // 1000:06d}", "host": settings["hostname"], **settings["metadata"]}
    return [f'{{"event": {event}, {json.dumps(envelope)[1:]}'.encode()]


def _is_json(text: str) -> bool:
    try:
        # `int` refuses NaN and Infinity, which only Python takes for JSON
        json.loads(text, parse_constant=int)
    except (ValueError, RecursionError):
        return False
    return True


def plugin_entry(line: bytes, stream: str, at_ns: int, part: Part | None) -> bytes:
    """Format a line for a log plugin: the length, then Docker's protobuf message `LogEntry`."""
    entry = _field(1, stream.encode()) + _field(2, at_ns) + _field(3, line)
    if part is not None:
        entry += _field(4, True) + _field(
            5, _field(1, part.is_last) + _field(2, part.id.encode()) + _field(3, part.number)
        )
    return struct.pack(">I", len(entry)) + entry


def _field(number: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return encode_number(number << 3) + encode_number(value)
    return encode_number(number << 3 | 2) + encode_number(len(value)) + value
