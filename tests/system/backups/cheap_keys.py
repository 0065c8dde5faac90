"""Makes the passwords of the tests' repositories cheap to check.

`restic init` tunes scrypt so that every later command computes for half a second, on any machine. The `restic` on the
tests' PATH is the real one, but after `init` in a directory, the same key is stored again with the least effort.
"Keys, Encryption and MAC" in restic's design document describes the file.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import shlex
import sys
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

PROGRAM = """#!/bin/sh
case "$RESTIC_REPOSITORY $*" in /*" init") {restic} "$@" && exec {python} -I {script}; exit ;; esac
exec {restic} "$@"
"""
LEAST_EFFORT = {"N": 2, "r": 1, "p": 1}
NONCE_BYTES = MAC_BYTES = 16
MAX_MEMORY_BYTES = 1 << 30


def write_restic_program(directory: Path, real_restic: str) -> None:
    words = {"restic": real_restic, "python": sys.executable, "script": __file__}
    program = directory / "restic"
    program.write_text(PROGRAM.format_map({name: shlex.quote(word) for name, word in words.items()}))
    program.chmod(0o755)


def make_cheap(key_file: Path, password: bytes) -> None:
    costly = json.loads(key_file.read_bytes())
    cheap = costly | LEAST_EFFORT
    data = base64.b64decode(costly["data"])
    nonce, encrypted = data[:NONCE_BYTES], data[NONCE_BYTES:-MAC_BYTES]
    master_key = _apply_key_stream(_derive(password, costly), nonce, encrypted)
    cheap["data"] = base64.b64encode(_seal(_derive(password, cheap), nonce, master_key)).decode()
    content = json.dumps(cheap).encode()
    key_file.with_name(hashlib.sha256(content).hexdigest()).write_bytes(content)
    key_file.unlink()


def _derive(password: bytes, key: dict) -> bytes:
    salt = base64.b64decode(key["salt"])
    return hashlib.scrypt(password, salt=salt, n=key["N"], r=key["r"], p=key["p"], maxmem=MAX_MEMORY_BYTES, dklen=64)


def _apply_key_stream(derived: bytes, nonce: bytes, text: bytes) -> bytes:
    """In counter mode, encrypting and decrypting are the same."""
    return Cipher(algorithms.AES(derived[:32]), modes.CTR(nonce)).encryptor().update(text)


def _seal(derived: bytes, nonce: bytes, text: bytes) -> bytes:
    encrypted = _apply_key_stream(derived, nonce, text)
    nonce_key, multiplier = derived[32:48], derived[48:]
    encrypted_nonce = Cipher(algorithms.AES(nonce_key), modes.ECB()).encryptor().update(nonce)
    return nonce + encrypted + Poly1305.generate_tag(multiplier + encrypted_nonce, encrypted)


if __name__ == "__main__":
    (only_key,) = Path(os.environ["RESTIC_REPOSITORY"], "keys").iterdir()
    make_cheap(only_key, os.environb[b"RESTIC_PASSWORD"])
