"""Gives every log entry that a request causes the name of its author, whichever handler writes it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass
class _Signature:
    author: str


_SIGNATURE: ContextVar[_Signature | None] = ContextVar("signature", default=None)


@contextmanager
def writing_as(author: str) -> Iterator[None]:
    signature = _Signature(author)
    _SIGNATURE.set(signature)
    try:
        yield
    finally:
        # tasks that the request has started, such as the loops of a new swarm, keep its context
        signature.author = ""


def current_author() -> str:
    signature = _SIGNATURE.get()
    return signature.author if signature is not None else ""
