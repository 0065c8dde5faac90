"""A search of a log selects what `grep -F` would of the lines that were written."""

import asyncio
import random

import pytest

from shoal.engine.keeper.lines import PIECE_BYTES, encode_lines, split_pieces
from shoal.engine.logs import reader
from shoal.model.containers.container import LogOptions, LogSearch

# among them the words and escapes of the stored form
WORDS = (
    "KeyError",
    "keyerror",
    "tax",
    "stream",
    "stdout",
    "n",
    "\\n",
    '"',
    "\t",
    "\x1b[31m",
    "Größe",
    "GRÖSSE",
    "中文",
)
TEXTS = (*WORDS, "or t", "time", "u001b", "absent")


def write_log(path, chance):
    def line():
        text = " ".join(chance.choices(WORDS, k=2)) if chance.random() < 0.05 else "----"
        # its words cross the end of a piece
        filling = "-" * (PIECE_BYTES * chance.choice((1, 2)) - 3) if chance.random() < 0.01 else ""
        return f"{filling}{text if text.isascii() or not filling else 'KeyError'}\n"

    lines = [line() for _ in range(600)]
    stored = [
        b"".join(encode_lines(split_pieces(each.encode(), True)[0], "stdout", at_ns))
        for at_ns, each in enumerate(lines)
    ]
    rotation = chance.randrange(len(lines))
    path.with_name("log.1").write_bytes(b"".join(stored[:rotation]))
    path.write_bytes(b"".join(stored[rotation:]))
    return lines


def expected(lines, search):
    fold = str.casefold if search.ignores_case else str
    matches = [number for number, line in enumerate(lines) if fold(search.text) in fold(line)]
    return [
        line for number, line in enumerate(lines) if any(abs(number - at) <= search.context_lines for at in matches)
    ]


def found(path, options):
    async def read():
        return [line.data async for line in reader.read_log(path, options, lambda: True)]

    return b"".join(asyncio.run(read())).decode().splitlines(keepends=True)


@pytest.mark.parametrize("seed", range(12))
def test_a_search_selects_whole_lines_with_their_context(tmp_path, monkeypatch, seed):
    chance, path = random.Random(seed), tmp_path / "log"
    monkeypatch.setattr(reader, "_READ_BYTES", chance.choice((300, 2000, 1 << 18)))
    lines = write_log(path, chance)
    for text in TEXTS:
        search = LogSearch(text=text, ignores_case=chance.random() < 0.5, context_lines=chance.choice((0, 0, 1, 7)))
        assert found(path, LogOptions(search=search)) == expected(lines, search), search
        assert found(path, LogOptions(search=search, since_ns=200, until_ns=399)) == expected(lines[200:400], search)


def test_tail_counts_the_matches(tmp_path):
    lines = [b"match %d\n" % number if number % 1000 == 0 else b"other\n" for number in range(5000)]
    (tmp_path / "log").write_bytes(b"".join(encode_lines(lines, "stderr", 1)))
    assert found(tmp_path / "log", LogOptions(search=LogSearch(text="match"), tail=2)) == [
        "match 3000\n",
        "match 4000\n",
    ]


def test_a_text_is_found_as_it_is_seen_although_a_word_of_it_has_a_colour(tmp_path):
    line = "GET /cart \x1b[31m500\x1b[0m 3 ms\n"
    (tmp_path / "log").write_bytes(b"".join(encode_lines([line.encode(), *[b"other\n"] * 3], "stdout", 1)))
    assert found(tmp_path / "log", LogOptions(search=LogSearch(text="/cart 500 3"))) == [line]
