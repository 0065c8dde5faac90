"""Our parsers accept or refuse any input, and fail in no other way.

Random bytes rarely get past a parser's first check, so these inputs are built from the pieces of each language. DNS
messages are covered by `tests/unit/network/names/test_codec.py`.
"""

from __future__ import annotations

import contextlib
import gzip
import json
import tarfile
import tempfile
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from shoal.core.build.control import Endpoint, change_solve, change_status, change_workers
from shoal.core.build.protobuf import Message
from shoal.engine.images.layers.unpack import unpack, unpack_files
from shoal.errors import InvalidArgument, NotFound
from shoal.language.golang_functions import BUILT_IN
from shoal.language.golang_template import TemplateError, Values, render
from shoal.language.platform import Platform
from shoal.language.templates import FUNCTIONS
from shoal.network.kernel import netlink
from tests.caps import capped
from tests.unit.compose.files import Files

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
    st.sampled_from(["", "-1", "7", "9" * 15, "9" * 30, "nan", "a\0b", "../outside/file", "n" * 300, "0,5,-3,9"]),
    max_size=1,
)
ENTRIES = st.tuples(NAMES, KINDS, st.sampled_from(["a", "../outside", "../outside/file"]), RECORDS)


@pytest.mark.root
@given(st.lists(ENTRIES, max_size=4), st.booleans(), st.sampled_from([None, None, None, 100, 700, 1500]))
@example([("a", tarfile.SYMTYPE, "a", {"linkpath": "a\0b"})], True, None)
@example([(".wh.a", tarfile.REGTYPE, "a", {"size": "9" * 15})], True, None)
@example([("a", b"?", "a", {"size": "9" * 15})], False, None)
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


# the path of each setting; `0` is the first element of a list
COMPOSE_SETTINGS = [
    *(
        f"services.a.{key}"
        for key in """
            annotations build build.args build.secrets.0 cap_add command configs.0 configs.0.mode container_name cpus
            depends_on depends_on.b depends_on.b.condition deploy.endpoint_mode deploy.labels deploy.mode
            deploy.placement.constraints deploy.placement.preferences.0 deploy.replicas deploy.resources.limits.cpus
            deploy.resources.limits.memory deploy.resources.limits.pids deploy.resources.reservations.devices.0
            deploy.resources.reservations.devices.0.count deploy.resources.reservations.generic_resources.0
            deploy.restart_policy.delay deploy.restart_policy.max_attempts deploy.update_config.max_failure_ratio
            deploy.update_config.parallelism devices.0 dns entrypoint env_file env_file.0 env_file.0.required
            environment environment.A expose.0 extends extends.file extra_hosts gpus group_add healthcheck
            healthcheck.interval healthcheck.retries healthcheck.test hostname image init labels links.0 logging.options
            mem_limit network_mode networks networks.n networks.n.aliases oom_score_adj pid platform ports.0
            ports.0.host_ip ports.0.published ports.0.target profiles restart scale secrets.0 secrets.0.uid
            security_opt.0 shm_size stop_grace_period sysctls tmpfs ulimits.nofile ulimits.nofile.soft user volumes.0
            volumes.0.bind.create_host_path volumes.0.source volumes.0.tmpfs.size volumes.0.type volumes_from.0
        """.split()  # noqa: SIM905 - one to a line would be a hundred lines
    ),
    *("include.0", "include.0.path", "name", "networks.n", "networks.n.external", "networks.n.ipam.config.0"),
    *("secrets.s", "secrets.s.file", "configs.s.content", "volumes.v", "volumes.v.driver_opts", "volumes.v.name"),
]
COMPOSE_VALUES = st.recursive(
    st.sampled_from([None, True, False, 0, -1, 80, 1.5, 10**30, 1e308])
    | st.lists(
        st.sampled_from(
            [*"abnsv:=-./$,[]'\0 ²", "80", "9" * 30, "1e999", "nan", "1s", "ro", "host", "service:", "${A:-", "}"]
        ),
        max_size=5,
    ).map("".join),
    lambda inner: (
        st.lists(inner, max_size=2)
        | st.dictionaries(
            st.sampled_from(["a", "b", "", "source", "target", "type", "path", "name"]), inner, max_size=3
        )
    ),
    max_leaves=4,
)


def _with_setting(document: object, path: list[str], value: object) -> object:
    if not path:
        return value
    if path[0] == "0":
        return [_with_setting(document[0] if isinstance(document, list) and document else None, path[1:], value)]
    fields = document if isinstance(document, dict) else {}
    return fields | {path[0]: _with_setting(fields.get(path[0]), path[1:], value)}


@given(st.lists(st.tuples(st.sampled_from(COMPOSE_SETTINGS), COMPOSE_VALUES), min_size=1, max_size=2))
@example([("services.a.deploy.update_config.max_failure_ratio", "1e999")])
def test_a_compose_file_is_converted_or_refused_with_its_name(settings: list[tuple[str, object]]) -> None:
    document = {
        "services": {"a": {"image": "i"}, "b": {"image": "i"}},
        "networks": {"n": {}},
        "volumes": {"v": {}},
        "secrets": {"s": {"external": True}},
    }
    for path, value in settings:
        document = _with_setting(document, path.split("."), value)
    refusal = "/p/c.yml"
    try:
        with capped():
            json.dumps(Files({"c.yml": json.dumps(document)}).stack().services, allow_nan=False, default=str)
    except (InvalidArgument, NotFound) as error:
        refusal = error.message
    assert "/p/c.yml" in refusal
