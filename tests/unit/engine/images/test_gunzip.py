"""Reading gzip files once, from beginning to end."""

import gzip
import io
import random
import zlib

import pytest

from shoal.engine.images.layers.gunzip import GunzipReader

CONTENT = random.Random(1).randbytes(400_000) + bytes(2_000_000) + b"end"


def read(compressed: bytes, count: int = 70_000) -> bytes:
    reader = GunzipReader(io.BytesIO(compressed))
    pieces = list(iter(lambda: reader.read(count), b""))
    assert all(len(piece) <= count for piece in pieces)
    return b"".join(pieces)


def test_content_is_returned_in_pieces_and_as_a_whole():
    compressed = gzip.compress(CONTENT)
    assert read(compressed) == CONTENT
    assert GunzipReader(io.BytesIO(compressed)).read() == CONTENT
    assert read(gzip.compress(b"")) == b""


def test_members_follow_each_other_with_zeros_in_between():
    assert read(gzip.compress(b"one") + gzip.compress(CONTENT) + bytes(512) + gzip.compress(b"two") + bytes(9)) == (
        b"one" + CONTENT + b"two"
    )


@pytest.mark.parametrize("kept", [5, 1000, -1])
def test_a_truncated_file_is_an_error(kept: int):
    with pytest.raises(EOFError, match="ends too early"):
        read(gzip.compress(CONTENT)[:kept])


def test_a_damaged_file_is_an_error():
    compressed = bytearray(gzip.compress(CONTENT))
    compressed[-6] ^= 1
    with pytest.raises(zlib.error, match="incorrect data check"):
        read(bytes(compressed))
    with pytest.raises(zlib.error):
        read(gzip.compress(b"one") + b"something else")
