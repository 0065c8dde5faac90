"""Our parsers accept or refuse any input, and fail in no other way.

Random bytes rarely get past a parser's first check, so these inputs are built from the pieces of each language. DNS
messages are covered by `tests/unit/network/names/test_codec.py`.
"""

from __future__ import annotations

import contextlib
import gzip
import tarfile
import tempfile
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from shoal.core.build.control import Endpoint, change_solve, change_status, change_workers
from shoal.core.build.protobuf import Message
from shoal.core.platform import Platform
from shoal.engine.images.unpack import unpack, unpack_files
from shoal.errors import InvalidArgument
from shoal.language.golang_functions import BUILT_IN
from shoal.language.golang_template import TemplateError, Values, render
from shoal.language.templates import FUNCTIONS
from shoal.network.kernel import netlink
from tests.caps import capped

OPERANDS = st.sampled_from(
    [
        ".",
        ".Map",
        ".List",
        ".Text",
        ".None",
        "$",
        "$a",
        "nil",
        "true",
        "0",
        "-1",
        "1.5",
        "9" * 30,
        '""',
        '"%5.2f%x%q"',
        "`}}`",
    ]
)
EXPRESSIONS = st.recursive(
    OPERANDS,
    lambda inner: st.builds(
        lambda name, arguments: f"({name} {' '.join(arguments)})",
        st.sampled_from(sorted({*BUILT_IN, *FUNCTIONS})),
        st.lists(inner, max_size=3),
    ),
    max_leaves=6,
)
ACTIONS = st.builds(
    str.replace,
    st.sampled_from(
        ["{{X}}", "{{- X | len -}}", "{{$a = X}}", "{{range $k, $a := X}}{{$a}}{{end}}", "{{with X}}{{.}}{{end}}"]
    ),
    st.just("X"),
    EXPRESSIONS,
)


@given(st.lists(ACTIONS, min_size=1, max_size=3))
def test_a_template_is_rendered_or_refused_without_showing_values(actions: list[str]) -> None:
    data = {"Map": {"key": "hunter2"}, "List": ["hunter2", 1, None], "Text": "hunter2", "None": None}
    for functions in ({}, FUNCTIONS):
        refusal = ""
        try:
            render("{{$a := .Text}}" + "".join(actions), Values(data, functions))
        except TemplateError as error:
            refusal = str(error)
        assert "hunter2" not in refusal


NAMES = st.lists(st.sampled_from(["a", "b", ".", ".wh.a", ".wh..wh..opq"]), min_size=1, max_size=2).map("/".join)
KINDS = st.sampled_from([tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.FIFOTYPE, b"?"])
RECORDS = st.dictionaries(
    st.sampled_from(
        ["path", "linkpath", "size", "uid", "mtime", "SCHILY.xattr.user.a\0", "GNU.sparse.map", "GNU.sparse.size"]
    ),
    st.sampled_from(["", "-1", "7", "9" * 30, "nan", "a\0b", "../outside/file", "n" * 300, "0,5,-3,9"]),
    max_size=1,
)
ENTRIES = st.tuples(NAMES, KINDS, st.sampled_from(["a", "../outside", "../outside/file"]), RECORDS)


@pytest.mark.root
@given(st.lists(ENTRIES, max_size=4), st.booleans(), st.sampled_from([None, None, None, 100, 700, 1500]))
@example([("a", tarfile.SYMTYPE, "a", {"linkpath": "a\0b"})], True, None)
@example([("a", tarfile.REGTYPE, "a", {"mtime": "nan"})], True, None)
@example([("a", tarfile.REGTYPE, "a", {"path": "n" * 300})], False, None)
def test_an_archive_is_unpacked_or_refused_and_stays_inside(
    entries: list[tuple[str, bytes, str, dict[str, str]]], is_layer: bool, cut: int | None
) -> None:
    content = b""
    for name, kind, link, records in entries:
        member = tarfile.TarInfo(name)
        member.type, member.linkname, member.pax_headers = kind, link, records
        content += member.tobuf(tarfile.PAX_FORMAT)
    with tempfile.TemporaryDirectory() as folder:
        archive, root, outside = (Path(folder, name) for name in ("archive", "root", "outside"))
        archive.write_bytes(gzip.compress((content + bytes(1024))[:cut]))
        root.mkdir()
        outside.mkdir()
        (outside / "file").touch()
        before = [each.stat().st_ctime_ns for each in (outside, outside / "file")]
        with capped(), contextlib.suppress(InvalidArgument):
            if is_layer:
                unpack(archive, root)
            else:
                # its caller describes the errors of the file system
                with contextlib.suppress(OSError):
                    unpack_files(archive, root, keeps_kinds=False)
        assert [each.stat().st_ctime_ns for each in (outside, outside / "file")] == before


def _encoded(fields: list[tuple[int, int | bytes]]) -> bytes:
    return b"".join(Message().having(number, value).encode() for number, value in fields)


MESSAGES = st.recursive(
    st.sampled_from([b"moby", b"name", b"platform", b"linux/", b"\xff"]) | st.binary(max_size=4),
    lambda inner: st.lists(st.tuples(st.sampled_from([1, 2, 3, 4, 7, 12, 13]), inner | st.just(1)), max_size=4).map(
        _encoded
    ),
    max_leaves=10,
)


@given(MESSAGES)
def test_a_message_for_the_builder_is_changed_or_refused(message: bytes) -> None:
    endpoint = Endpoint(address="127.0.0.1:1", key="key")
    changes = (
        lambda: change_solve(message, endpoint, (), Platform(os="linux", architecture="amd64")).request,
        lambda: change_status(message, endpoint, ("name",)),
        lambda: change_workers(message, "10.0.0.1"),
    )
    for change in changes:
        try:
            changed = change()
        except InvalidArgument:
            continue
        assert changed == message or Message.parse(changed).encode() == changed


@given(st.lists(st.tuples(st.integers(0, 0x3FFF), st.binary(max_size=9))), st.binary(max_size=12))
def test_netlink_attributes_are_read_back_whatever_follows(attributes: list[tuple[int, bytes]], rest: bytes) -> None:
    data = b"".join(netlink.attribute(kind, value) for kind, value in attributes)
    assert list(netlink.attributes(data)) == attributes
    assert list(netlink.attributes(data + rest))[: len(attributes)] == attributes
