"""Changes the unlock key of a manager's data on disk: the Raft log's data key and the node's private key.

These are separate files, and a manager can only start if the same unlock key decrypts both. So the new content of both
is first written to a third file, and if the daemon is killed in between, the next start completes the change.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from shoal.ca.tokens import parse_unlock_key
from shoal.daemon.swarm.credentials import Credentials
from shoal.lib.files import write_atomically
from shoal.model.base import Struct
from shoal.raft.sealing import KeyFile


class PreparedChange(Struct):
    """The new content of the two files."""

    data_key: bytes
    private_key: str


def change_unlock_key(
    record: Path,
    key_file: KeyFile,
    credentials: Credentials,
    unlock_key: str,
    renews: bool = False,
    first_keys: tuple[bytes, ...] = (),
) -> None:
    """Encrypt both keys with `unlock_key`, or store them unencrypted if it is empty. Blocking.

    Args:
        record: the file that holds the change while it is in progress.
        key_file: the Raft log's data key.
        credentials: has the node's private key.
        unlock_key: in Docker's format.
        renews: if the data key lay on disk in plain text, begin its rotation in the same change.
        first_keys: the data keys of a manager that has none yet.
    """
    wrapping, password = (parse_unlock_key(unlock_key), unlock_key) if unlock_key else (None, None)
    # a certificate renewal in the meantime would replace the private key
    with credentials.changing, key_file.changing:
        rotates = renews and unlock_key and not key_file.is_locked()
        keys = first_keys or (key_file.keys_of_rotation() if rotates else key_file.keys)
        prepared = PreparedChange(
            data_key=key_file.wrapped_by(wrapping, keys), private_key=credentials.key_protected_by(password)
        )
        write_atomically(record, msgspec.json.encode(prepared))
        if wrapping is None:
            key_file.unwrap(keys)
        else:
            key_file.wrap(wrapping, keys)
        credentials.protect(password)
        record.unlink()


def finish_change(record: Path, data_key: Path, private_key: Path) -> None:
    """Complete a change that was interrupted because the daemon was killed."""
    if not record.exists():
        return
    prepared = msgspec.json.decode(record.read_bytes(), type=PreparedChange)
    if data_key.exists():
        write_atomically(data_key, prepared.data_key)
    write_atomically(private_key, prepared.private_key.encode())
    record.unlink()
