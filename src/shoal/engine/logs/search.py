"""Finds a literal text in a log, as `grep -F` does.

Decoding a line costs far more than looking at its bytes. So a block is decoded only if it may have the text.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Iterable
from json.encoder import encode_basestring

from shoal.engine.keeper.lines import PIECE_BYTES
from shoal.lib.safe_text import without_colours
from shoal.model.containers.container import LogLine, LogSearch

# output without any line end is searched in parts of this many pieces
MAX_PIECES = 64
_STORED_COLOUR = re.compile(rb"\\u001b\[[0-9;]*m")


class Search:
    """Takes the blocks of one log in their order. A long line is stored in pieces, and is found and selected whole."""

    def __init__(self, search: LogSearch) -> None:
        self._fold = _folding_for(search)
        self._text = self._fold(search.text.encode())
        self._stored_text = self._fold(encode_basestring(search.text)[1:-1].encode())
        self._context_lines = search.context_lines
        self._before: deque[list[LogLine]] = deque(maxlen=search.context_lines)
        self._owed_lines = 0
        # by stream, the pieces of a line that hasn't ended
        self._unfinished: dict[str, list[LogLine]] = {}

    def worth_decoding(self, block: bytes) -> bytes:
        """Return all of some stored lines, or only the last ones, which may come before a later match."""
        if self._owed_lines or self._unfinished or self._may_be_in(block) or _has_long_line(block):
            return block
        # the very last line also tells the reader how far in time it has got
        count = max(self._context_lines, 1)
        return b"\n".join(block.rstrip(b"\n").rsplit(b"\n", count)[-count:])

    def select(self, pieces: Iterable[LogLine]) -> list[LogLine]:
        selected: list[LogLine] = []
        for piece in pieces:
            line = [*self._unfinished.pop(piece.stream, ()), piece]
            if piece.partial and len(piece.data) >= PIECE_BYTES and len(line) < MAX_PIECES:
                self._unfinished[piece.stream] = line
            elif self._is_in(b"".join(each.data for each in line)):
                selected += (each for earlier in (*self._before, line) for each in earlier)
                self._before.clear()
                self._owed_lines = self._context_lines
            elif self._owed_lines:
                selected += line
                self._owed_lines -= 1
            else:
                self._before.append(line)
        return selected

    def _may_be_in(self, block: bytes) -> bool:
        if self._stored_text in self._fold(block):
            return True
        return b"\\u001b" in block and self._stored_text in self._fold(_STORED_COLOUR.sub(b"", block))

    def _is_in(self, line: bytes) -> bool:
        """People search for what they see, in which a word may have its own colour."""
        return self._text in self._fold(line) or (b"\x1b" in line and self._text in self._fold(without_colours(line)))


def _folding_for(search: LogSearch) -> Callable[[bytes], bytes]:
    if not search.ignores_case:
        return bytes
    return bytes.lower if search.text.isascii() else _fold_unicode


def _fold_unicode(data: bytes) -> bytes:
    return data.decode(errors="replace").casefold().encode()


def _has_long_line(block: bytes) -> bool:
    """A line that was split has a piece which covers one of these windows."""
    window = PIECE_BYTES // 2
    return any(block.find(b"\n", start, start + window) < 0 for start in range(0, len(block) - window + 1, window))
