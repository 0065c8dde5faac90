"""What a release has stored or shown in its manual stays. Its messages must suit its successor."""

import enum
import os
import subprocess
import sys

import msgspec
import msgspec.inspect
import pytest

from tests import interface
from tests.system.releases import PREVIOUS, extract

# what the predecessor defines, but doesn't need from this release
UNUSED_BY_PREDECESSOR = {
    "field CertificateCall feature_level",
    "field JoinGroupCall feature_level",
    "field PreviewRequest Stack",
    "field type=cluster founding_level",
    "field type=open-session accepts_any_label",
    "field type=open-session can_omit_heartbeats",
    "field type=open-session pulls_ahead",
    "field type=open-session serves_streams",
    "field type=open-session takes_overlays",
    "field type=open-session takes_path_changes",
    "field type=read-logs takes_batches",
    "field type=receiving takes_ledgers",
    "field type=save-snapshots is_open",
    "field type=send-copy with_ledgers",
    "field type=session-opened takes_paths",
    "field type=session-opened takes_shutdown",
}


@pytest.fixture(scope="module")
def today():
    return interface.entries()


def test_nothing_that_was_released_is_gone(today):
    gone = sorted(interface.listed() - today)
    assert not gone, (
        "programs or stored data rely on these; bring them back. "
        "Only if nothing but the name of a Python class changed, change it in tests/interface.txt too"
    )


def test_everything_new_is_listed(today):
    assert not sorted(interface.lasting(today) - interface.listed()), "run scripts/interface"


def test_nothing_that_the_predecessor_uses_is_gone(today, tmp_path):
    extract(PREVIOUS, tmp_path, "src")
    search = "from tests.interface import entries; print(*entries(), sep='\\n')"
    environment = os.environ | {"PYTHONPATH": f"{tmp_path}/src:{interface.LIST.parents[1]}"}
    found = subprocess.check_output([sys.executable, "-c", search], env=environment, text=True)
    assert set(found.splitlines()) - today == UNUSED_BY_PREDECESSOR


def fields_of(record):
    return set(interface._fields(msgspec.inspect.type_info(record), set()))


def test_a_changed_tag_name_position_or_value_loses_an_entry():
    def record(tag="ping", fields=("first", "second"), value=1, rename=None):
        inner = msgspec.defstruct("Inner", [(name, int) for name in fields], array_like=True)
        state = enum.IntEnum("State", {"READY": value})
        return msgspec.defstruct(
            "Ping", [("inner", tuple[inner, ...] | None), ("state", state)], tag=tag, rename=rename
        )

    released = fields_of(record())
    assert not released - fields_of(record(fields=("first", "second", "third")))
    for changed in (record(tag="pong"), record(fields=("second", "first")), record(value=2), record(rename="upper")):
        assert released - fields_of(changed)
