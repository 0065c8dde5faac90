"""What a release has stored or shown in its manual stays. Its messages must suit its successor."""

import enum
import os
import re
import subprocess
import sys

import msgspec
import msgspec.inspect
import pytest

from tests import interface
from tests.system.releases import PREVIOUS, extract

# what the predecessor defines, but neither needs from this release nor sends to it
UNUSED_BY_PREDECESSOR = {
    "record type=hello",
    "field type=hello protocol_max",
    "field type=hello protocol_min",
    "record type=line-said",
    "field type=line-said line",
    "field type=network-acknowledged ingress_version",
    "field type=network-update ingress",
    "field type=open-session ingress_version",
}
# how the predecessor's command writes a deployment, which this release refuses
STEPS_OF_ITS_DEPLOYMENTS = re.compile(
    r"(field|record) (DeploymentStart|DeploymentEnd|DeploymentRequest|EndedWrites)\b.*|field \w+ has_shown_effects"
    r"|route .*(/finish|/outdated-nodes|/sources|(secrets|configs)/\*/restore)|route POST /shoal/stacks/\*/deployments"
)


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
    used = {entry for entry in found.splitlines() if not STEPS_OF_ITS_DEPLOYMENTS.fullmatch(entry)}
    assert used - today == UNUSED_BY_PREDECESSOR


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
