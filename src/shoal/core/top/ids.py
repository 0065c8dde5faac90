"""Takes out of a path what names one thing or person, so that the requests for a page count together. Pure."""

from __future__ import annotations

import re

ID = ":id"
# stands for the segments that are too rare to be listed, or too deep
OTHERS = "*"
MAX_SEGMENTS = 8
MAX_SEGMENT_CHARACTERS = 40
# what follows can be a query, or the id of a session
_END = re.compile(r"[?;#]|%3[fb]", re.IGNORECASE)
_EXTENSION = re.compile(r"(?:\.[a-z]{1,5}[0-9]?){1,2}\Z")
_ID = re.compile(
    r"""
    \A[^A-Za-z]*[0-9][^A-Za-z]*\Z    # a number, a date or an IPv4 address
    | [0-9]{4}
    | \A[0-9]+-[a-z]                 # a number with a title
    | [@=&+] | %[0-9A-Fa-f]{2}       # a mail address, a parameter, or what somebody has typed
    | :.*:                           # an IPv6 address
    | [^!-~]
    | (?:\A|[-_.])[0-9a-f]{12,}(?:\Z|[-_.])
    """,
    re.VERBOSE,
)
_WORD = re.compile(r"[A-Za-z0-9]{6,}")
# in words, even in camel case, these are rare
_SIGNS_OF_CHANCE = re.compile(r"[0-9](?=[A-Za-z])|[A-Za-z](?=[0-9])|[a-z][A-Z](?![a-z])|[A-Z]{2}(?=[a-z])")
_MIXED_CASE = re.compile(r"[a-z][A-Z]")
_CONSONANTS = re.compile(r"[b-df-hj-np-tv-xz]{6}", re.IGNORECASE)
LONG_CHARACTERS = 16
MAX_WORD_CHARACTERS = 24


def without_ids(path: str) -> str:
    """Turn `/invoices/17.pdf;session=1` into `/invoices/:id.pdf`."""
    segments = _END.split(path, maxsplit=1)[0].removeprefix("/").split("/", MAX_SEGMENTS)
    deeper = [OTHERS] if len(segments) > MAX_SEGMENTS else []
    return "/" + "/".join((*map(_folded, segments[:MAX_SEGMENTS]), *deeper))


def _folded(segment: str) -> str:
    if len(segment) > MAX_SEGMENT_CHARACTERS * 3:
        return ID
    extension = found[0] if (found := _EXTENSION.search(segment)) else ""
    name = segment.removesuffix(extension)
    if len(name) <= MAX_SEGMENT_CHARACTERS and not _ID.search(name) and not _is_random(name):
        return segment
    # the end of a mail address is no type of file
    return ID if "@" in name or "%40" in name else ID + extension


def _is_random(name: str) -> bool:
    if len(name) >= LONG_CHARACTERS and len(_SIGNS_OF_CHANCE.findall(name)) >= 3:
        return True
    return any(map(_is_random_word, _WORD.findall(name)))


def _is_random_word(word: str) -> bool:
    signs = len(_SIGNS_OF_CHANCE.findall(word))
    if len(word) < LONG_CHARACTERS:
        return signs >= 3
    if signs >= 2:
        return True
    is_camel_case = bool(_MIXED_CASE.search(word)) and not signs
    return not is_camel_case and (len(word) > MAX_WORD_CHARACTERS or bool(_CONSONANTS.search(word)))
