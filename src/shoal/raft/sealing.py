"""Encryption at rest: AES-256-GCM with a random nonce. Associated data ties each record to its position.

The data key is in a file, in plain text or wrapped (encrypted) with the swarm's unlock key.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Sequence
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from shoal.errors import Locked, WrongUnlockKey
from shoal.lib.files import write_atomically

KEY_BYTES = 32
NONCE_BYTES = 12
WRAPPED_MARK = b"shoal wrapped key 1\n"
KEY_CONTEXT = b"data key of "


class DecryptionFailed(Exception):
    """A record was modified or moved, or is encrypted with a different key."""


class Sealer:
    """Encrypts and decrypts records.

    Args:
        keys: of 32 bytes each; the first encrypts, all decrypt.
        context: common associated data of all records, such as the id of the swarm.
    """

    def __init__(self, keys: Sequence[bytes], context: bytes) -> None:
        self._context = context
        self.use(keys)

    def use(self, keys: Sequence[bytes]) -> None:
        """Switch to other keys."""
        self._ciphers = tuple(AESGCM(key) for key in keys)

    def seal(self, data: bytes, associated_data: bytes) -> bytes:
        """Return nonce and ciphertext; decryption needs the same `associated_data`."""
        nonce = os.urandom(NONCE_BYTES)
        return nonce + self._ciphers[0].encrypt(nonce, data, self._context + associated_data)

    def open(self, sealed: bytes, associated_data: bytes) -> bytes:
        """Decrypt a record. Raises DecryptionFailed."""
        for cipher in self._ciphers:
            try:
                return cipher.decrypt(sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], self._context + associated_data)
            except (InvalidTag, ValueError):
                continue
        raise DecryptionFailed("a record of the raft log cannot be decrypted: it was modified, or has a different key")


class KeyFile:
    """The file with the data key, in plain text or wrapped with the swarm's unlock key (autolock).

    The first key encrypts. Raft has a second one during a rotation. With etcd, earlier keys stay for good, because
    backups of etcd need them.

    Args:
        path: of the file, readable by root only.
        cluster_id: a key wrapped for one swarm cannot be unwrapped for another.

    Attributes:
        changing: held by a thread between reading the keys and writing them.
    """

    def __init__(self, path: Path, cluster_id: str) -> None:
        self._path = path
        self._context = KEY_CONTEXT + cluster_id.encode()
        self._keys: tuple[bytes, ...] = ()
        self._unlock_key: bytes | None = None
        self.changing = threading.Lock()

    def is_locked(self) -> bool:
        """Whether reading the key needs the unlock key."""
        return self._path.exists() and self._path.read_bytes().startswith(WRAPPED_MARK)

    def load(self, unlock_key: bytes | None = None) -> bytes:
        """Return the data key, creating it on the first call. `unlock_key` is ignored if the key isn't wrapped.

        Raises:
            Locked: the key is wrapped, and `unlock_key` is None.
            WrongUnlockKey: the key is wrapped with a different one.
            DecryptionFailed: the file doesn't contain a key.
        """
        if not self._path.exists():
            write_atomically(self._path, os.urandom(KEY_BYTES))
        content = self._path.read_bytes()
        is_wrapped = content.startswith(WRAPPED_MARK)
        if is_wrapped:
            if unlock_key is None:
                raise Locked
            try:
                content = Sealer([unlock_key], self._context).open(content[len(WRAPPED_MARK) :], b"")
            except (DecryptionFailed, ValueError):
                raise WrongUnlockKey from None
        if not content or len(content) % KEY_BYTES:
            raise DecryptionFailed(f"{self._path} does not contain a key of {KEY_BYTES} bytes")
        self._unlock_key = unlock_key if is_wrapped else None
        self._keys = tuple(content[start : start + KEY_BYTES] for start in range(0, len(content), KEY_BYTES))
        return self._keys[0]

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The data key, then others that only decrypt. Raises Locked if it is wrapped and not loaded."""
        if not self._keys:
            self.load()
        return self._keys

    @property
    def is_rotating(self) -> bool:
        """Whether a rotation was started and not finished."""
        return len(self.keys) > 1

    def wrap(self, unlock_key: bytes, keys: tuple[bytes, ...] = ()) -> None:
        """Wrap the key, or `keys` instead, with `unlock_key` (32 bytes). Durable when this returns."""
        self._write(keys or self.keys, unlock_key)

    def unwrap(self, keys: tuple[bytes, ...] = ()) -> None:
        """Store the key, or `keys` instead, in plain text. Durable when this returns."""
        self._write(keys or self.keys, None)

    def add(self, keys: Sequence[bytes], encrypts: bool) -> None:
        """Keep more keys; if `encrypts`, the first of them encrypts from now on. Durable when this returns."""
        with self.changing:
            ordered = (*keys, *self.keys) if encrypts else (*self.keys, *keys)
            self._write(tuple(dict.fromkeys(ordered)), self._unlock_key)

    def begin_rotation(self, unlock_key: bytes | None) -> None:
        """Add a new key in front of the current one, both wrapped with `unlock_key` (None: in plain text).

        An interrupted rotation continues with its key, because records may be encrypted with either.
        """
        self._write(self.keys_of_rotation(), unlock_key)

    def keys_of_rotation(self) -> tuple[bytes, ...]:
        """Return the keys that the file has once a rotation has begun, without writing them."""
        return self.keys if self.is_rotating else (os.urandom(KEY_BYTES), self.keys[0])

    def finish_rotation(self) -> None:
        """Delete the previous key, which no record needs any more."""
        self._write(self.keys[:1], self._unlock_key)

    def wrapped_by(self, unlock_key: bytes | None, keys: tuple[bytes, ...] = ()) -> bytes:
        """Return the file's content with the key wrapped with `unlock_key`, or in plain text, without writing it."""
        return self._content(keys or self.keys, unlock_key)

    def _content(self, keys: tuple[bytes, ...], unlock_key: bytes | None) -> bytes:
        content = b"".join(keys)
        if unlock_key is None:
            return content
        return WRAPPED_MARK + Sealer([unlock_key], self._context).seal(content, b"")

    def _write(self, keys: tuple[bytes, ...], unlock_key: bytes | None) -> None:
        write_atomically(self._path, self._content(keys, unlock_key))
        self._keys, self._unlock_key = keys, unlock_key
