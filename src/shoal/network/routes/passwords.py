"""Checks passwords against hashes from `htpasswd`, which HAProxy could only do by holding up all other requests."""

from __future__ import annotations

import base64
import ctypes
import hashlib
import hmac

_ALPHABET = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_APR1 = b"$apr1$"


def is_right(password: bytes, hashed: bytes) -> bool:
    """Not for several threads. Raises OSError if the host lacks libcrypt."""
    if hashed.startswith(b"{SHA}"):
        computed = b"{SHA}" + base64.b64encode(hashlib.sha1(password).digest())  # noqa: S324
    elif hashed.startswith(_APR1):
        computed = _apr1(password, hashed.split(b"$")[2])
    else:
        crypt = ctypes.CDLL("libcrypt.so.1").crypt
        crypt.restype = ctypes.c_char_p
        computed = crypt(password, hashed) or b""
    return b"\0" not in password and hmac.compare_digest(computed, hashed)


def _apr1(password: bytes, salt: bytes) -> bytes:
    """MD5-crypt with Apache's prefix, which libcrypt doesn't know."""

    def md5(*parts: bytes) -> bytes:
        return hashlib.md5(b"".join(parts)).digest()  # noqa: S324

    size = len(password)
    bits = (b"\0" if size >> bit & 1 else password[:1] for bit in range(size.bit_length()))
    digest = md5(password, _APR1, salt, (md5(password, salt, password) * size)[:size], *bits)
    for turn in range(1000):
        first, last = (password, digest) if turn % 2 else (digest, password)
        digest = md5(first, salt if turn % 3 else b"", password if turn % 7 else b"", last)
    number = int.from_bytes(bytes(digest[each] for each in (11, 4, 10, 5, 3, 9, 15, 2, 8, 14, 1, 7, 13, 0, 6, 12)))
    return _APR1 + salt + b"$" + bytes(_ALPHABET[number >> 6 * each & 63] for each in range(22))
