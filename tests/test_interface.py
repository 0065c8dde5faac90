"""Whatever a release offered, stored or sent stays: `interface.txt` lists it, and no entry may disappear."""

import enum

import msgspec
import msgspec.inspect
import pytest

from tests import interface


@pytest.fixture(scope="module")
def today():
    return interface.entries()


def test_nothing_that_was_released_is_gone(today):
    gone = sorted(interface.listed() - today)
    assert not gone, (
        "programs, stored data or older nodes rely on these; bring them back. "
        "Only if nothing but the name of a Python class changed, change it in tests/interface.txt too"
    )


def test_everything_new_is_listed(today):
    assert not sorted(today - interface.listed()), "run scripts/interface"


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
