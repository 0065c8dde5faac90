"""The encrypted backup file of a swarm. It contains the root key, so a passphrase or the unlock key is required.

The file starts with a line of JSON that describes the key derivation. Then follow length-prefixed encrypted chunks: a
header, the state as in a Raft snapshot, and an end marker. Each chunk is authenticated together with its number, so
chunks can't be reordered or removed unnoticed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import struct
from collections.abc import AsyncIterator, Iterator
from itertools import chain

import msgspec
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from shoal.errors import InvalidArgument, Unauthenticated
from shoal.model.base import Struct
from shoal.raft.sealing import DecryptionFailed, Sealer
from shoal.recipes.postgres.variables import BYTE_ORDER_MARK, spellings

FORMAT = 1
MAGIC = "shoal swarm backup"
SALT_BYTES = 16
KEY_BYTES = 32
# scrypt parameters as named in RFC 7914: about 100 ms and 32 MiB
COST, BLOCK_SIZE, PARALLELISM = 1 << 15, 8, 1
MAX_FIRST_LINE_BYTES = 1024
MAX_CHUNK_BYTES = 64 << 20
LENGTH = struct.Struct(">I")
END = b"end of the backup"
_WRONG_SECRET = "wrong passphrase or unlock key for this backup"  # noqa: S105


class _FirstLine(Struct):
    magic: str
    format: int
    salt: str


class BackupHead(Struct):
    """Describes the backup: its origin and the log position it was made at."""

    cluster_id: str
    node_id: str
    index: int
    term: int
    listen_address: str
    advertise_address: str
    made_at_ns: int


def _sealer(secret: str, salt: bytes) -> Sealer:
    derived = Scrypt(salt=salt, length=KEY_BYTES, n=COST, r=BLOCK_SIZE, p=PARALLELISM).derive(secret.encode())
    return Sealer([derived], MAGIC.encode())


def seal(secret: str, head: BackupHead, state: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the encrypted file in chunks. CPU-bound: call it in a thread."""
    salt = os.urandom(SALT_BYTES)
    yield msgspec.json.encode(_FirstLine(magic=MAGIC, format=FORMAT, salt=salt.hex())) + b"\n"
    sealer = _sealer(secret, salt)
    for number, chunk in enumerate(chain((msgspec.msgpack.encode(head),), state, (END,))):
        sealed = sealer.seal(chunk, number.to_bytes(8, "big"))
        yield LENGTH.pack(len(sealed)) + sealed


class OpenedBackup(Struct):
    """A decrypted and verified backup."""

    head: BackupHead
    state: tuple[bytes, ...]


def open_backup(secret: str, content: bytes) -> OpenedBackup:
    """Decrypt and verify a backup.

    Raises:
        InvalidArgument: not a backup, truncated, modified, or of a newer version.
        Unauthenticated: wrong passphrase or unlock key.
    """
    line, newline, rest = content.partition(b"\n")
    try:
        first = msgspec.json.decode(line[:MAX_FIRST_LINE_BYTES], type=_FirstLine)
        salt = bytes.fromhex(first.salt)
    except (msgspec.DecodeError, ValueError) as error:
        raise InvalidArgument("this file is not a backup of a swarm") from error
    if first.magic != MAGIC or not newline:
        raise InvalidArgument("this file is not a backup of a swarm")
    if first.format > FORMAT:
        raise InvalidArgument(f"the backup was made by a newer shoald (format {first.format}, supported: {FORMAT})")
    chunks = list(_open_chunks(_sealer(secret, salt), rest))
    if len(chunks) < 3 or chunks[-1] != END:
        raise InvalidArgument("the backup is truncated")
    return OpenedBackup(head=msgspec.msgpack.decode(chunks[0], type=BackupHead), state=tuple(chunks[1:-1]))


def open_as_written_down(secret: str, content: bytes) -> OpenedBackup:
    """Like `open_backup`, even if only one of the two passphrase files had quotes, a space or a byte-order mark."""
    for candidate in dict.fromkeys((secret, *spellings(secret), BYTE_ORDER_MARK + secret)):
        with contextlib.suppress(Unauthenticated):
            return open_backup(candidate, content)
    raise Unauthenticated(
        f"{_WRONG_SECRET}. If Shoal 0.8 or earlier has made it on Windows, give the passphrase as that has read it: "
        "`iconv -f CP1252 -t UTF-8 passphrase.txt > misread.txt`, with the code page of that computer"
    )


def _open_chunks(sealer: Sealer, content: bytes) -> Iterator[bytes]:
    position = number = 0
    while position + LENGTH.size <= len(content):
        (length,) = LENGTH.unpack_from(content, position)
        position += LENGTH.size
        if length > MAX_CHUNK_BYTES or position + length > len(content):
            raise InvalidArgument("the backup is truncated")
        try:
            yield sealer.open(content[position : position + length], number.to_bytes(8, "big"))
        except DecryptionFailed:
            if number == 0:
                raise Unauthenticated(_WRONG_SECRET) from None
            raise InvalidArgument(f"the backup is corrupt: chunk {number} cannot be decrypted") from None
        position += length
        number += 1


async def in_thread(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Iterate in a thread."""
    while (piece := await asyncio.to_thread(next, pieces, None)) is not None:
        yield piece
