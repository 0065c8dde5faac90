"""What a release has stored or shown in its manual stays. Its messages must suit its successor."""

import enum
import itertools
import os
import subprocess
import sys

import msgspec
import msgspec.inspect
import pytest

from shoal.core.effects.harm import harmful
from shoal.model.stacks.effects import Effect, Evidence, Kind
from tests import interface
from tests.system.releases import PREVIOUS, extract

# what the predecessor defines, but doesn't need from this release
UNUSED_BY_PREDECESSOR = {
    "field CertificateCall feature_level",
    "field JoinGroupCall feature_level",
    "field Ledger pending",
    "field PreviewRequest Stack",
    # it reads an `Effect` in that place, which has the same fields but `Kind` and `IsAdvice`; both have defaults
    "record Remark",
    *(f"field Remark {name}" for name in ("Detail", "IsAdvice", "Kind", "Name", "Text", "Topic")),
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
PRINT_PLAIN_EFFECTS = """
import sys, msgspec
from shoal.core.effects.harm import is_harmful
from shoal.model.stacks.effects import Effect
for effect in msgspec.json.decode(sys.stdin.read(), type=list[Effect]):
    if not is_harmful(effect):
        print(effect.kind, effect.evidence)
"""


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


@pytest.fixture(scope="module")
def ask_predecessor(tmp_path_factory):
    """Return a function that runs a program with the predecessor's modules, and returns its lines."""
    folder = tmp_path_factory.mktemp("predecessor")
    extract(PREVIOUS, folder, "src")
    environment = os.environ | {"PYTHONPATH": f"{folder}/src:{interface.LIST.parents[1]}"}

    def ask(program, given=""):
        command = [sys.executable, "-c", program]
        return subprocess.check_output(command, env=environment, input=given, text=True).splitlines()

    return ask


def test_nothing_that_the_predecessor_uses_is_gone(today, ask_predecessor):
    found = ask_predecessor("from tests.interface import entries; print(*entries(), sep='\\n')")
    assert set(found) - today == UNUSED_BY_PREDECESSOR


def test_the_command_of_the_predecessor_takes_no_harm_for_a_plain_effect(ask_predecessor):
    """It judges effects by its own table. So a new harm needs a kind that is harmful there, or a refusal."""
    evidence = [each for count in range(4) for each in itertools.combinations(Evidence, count)]
    harms = harmful(Effect(text="", kind=kind, evidence=each) for kind in Kind for each in evidence)
    assert ask_predecessor(PRINT_PLAIN_EFFECTS, msgspec.json.encode(harms).decode()) == []
    unknown = Effect(text="", kind="of-a-later-release")
    assert ask_predecessor(PRINT_PLAIN_EFFECTS, msgspec.json.encode([unknown]).decode()) == ["of-a-later-release ()"]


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
