"""Recognizes what SOPS has encrypted."""

from __future__ import annotations

import re

_CIPHERTEXT = re.compile(r"ENC\[AES256_GCM,data:[^,]*,iv:")


def is_encrypted(text: str) -> bool:
    return _CIPHERTEXT.search(text) is not None
