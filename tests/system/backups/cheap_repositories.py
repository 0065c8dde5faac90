"""Stands in for `restic init` in an empty directory. All other commands are the real restic's.

The real `init` takes seconds, and tunes scrypt so that every later command computes for half a second, on any machine.
This repository's key needs the least effort. restic's design document describes the files.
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
is_empty() {{ [ -w "$1" ] && [ -z "$(ls -A "$1")" ]; }}
case "$RESTIC_REPOSITORY $*" in /*" init") is_empty "$RESTIC_REPOSITORY" && exec {python} -I {script} ;; esac
exec {restic} "$@"
"""
FOLDERS = ("data", "index", "keys", "locks", "snapshots")
# any irreducible polynomial of degree 53
CHUNKER_POLYNOMIAL = "26b59dd6c5f7ed"
KEY_BYTES, NONCE_BYTES = 64, 16


def write_restic_program(directory: Path, real_restic: str) -> None:
    words = {"restic": real_restic, "python": sys.executable, "script": __file__}
    program = directory / "restic"
    program.write_text(PROGRAM.format_map({name: shlex.quote(word) for name, word in words.items()}))
    program.chmod(0o755)


def create_repository(directory: Path, password: bytes) -> None:
    for name in FOLDERS:
        (directory / name).mkdir(0o700, exist_ok=True)
    master_key = os.urandom(KEY_BYTES)
    key_file = _key_file(master_key, password)
    (directory / "keys" / hashlib.sha256(key_file).hexdigest()).write_bytes(key_file)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": CHUNKER_POLYNOMIAL}
    # like restic, fail if another node has been quicker
    with (directory / "config").open("xb") as file:
        file.write(_encrypted(config, master_key))


def _key_file(master_key: bytes, password: bytes) -> bytes:
    encryption_key, nonce_key, multiplier = map(_base64, _parts_of(master_key))
    content = {"encrypt": encryption_key, "mac": {"k": nonce_key, "r": multiplier}}
    salt = os.urandom(KEY_BYTES)
    derived_key = hashlib.scrypt(password, salt=salt, n=2, r=1, p=1, dklen=KEY_BYTES)
    derivation = {"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": _base64(salt)}
    return json.dumps(derivation | {"data": _base64(_encrypted(content, derived_key))}).encode()


def _encrypted(content: dict, key: bytes) -> bytes:
    """AES in counter mode, signed with Poly1305-AES."""
    encryption_key, nonce_key, multiplier = _parts_of(key)
    nonce = os.urandom(NONCE_BYTES)
    text = Cipher(algorithms.AES(encryption_key), modes.CTR(nonce)).encryptor().update(json.dumps(content).encode())
    encrypted_nonce = Cipher(algorithms.AES(nonce_key), modes.ECB()).encryptor().update(nonce)
    return nonce + text + Poly1305.generate_tag(multiplier + encrypted_nonce, text)


def _parts_of(key: bytes) -> tuple[bytes, bytes, bytes]:
    return key[:32], key[32:48], key[48:]


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


if __name__ == "__main__":
    create_repository(Path(os.environ["RESTIC_REPOSITORY"]), os.environb[b"RESTIC_PASSWORD"])
