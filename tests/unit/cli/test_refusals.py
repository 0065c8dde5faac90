"""Refusals name the flags that were typed."""

import ast
import re
from pathlib import Path

import pytest

from shoal import core
from shoal.cli.refusals import with_typed_flags
from shoal.cli.services.labels import LABEL_FLAGS, set_labels
from shoal.core.validation.swarm import prepare_cluster
from shoal.errors import InvalidArgument
from shoal.manager.control.service_plans import new_service
from shoal.model.base import replace
from shoal.model.specs import ClusterSpec
from tests.doubles.swarm import PureSwarm, service_spec

FIELD = re.compile(r"\b(?!IPv|BuildKit|AppArmor|SELinux|MiB)[A-Z][a-z]+[A-Z]\w*|\bIPAM[.:]")
# mistakes that only clients of the API can make, and refusals of the image, which has no flag
WITHOUT_FLAG = ("ForceRotate", "ElectionTick", "valid repository/tag", "image reference must be provided")
# switches have no value, and any text may be the name of a node, or a command
CHECKED_FLAGS = [
    each
    for each in LABEL_FLAGS
    if each.word
    and not each.has_names
    and each.flag not in ("--home", "--ready-cmd", "--primary-cmd", "--backup-external")
]


def refusal(**given: str) -> str:
    with pytest.raises(InvalidArgument) as caught:
        new_service(PureSwarm().view, "id", replace(service_spec(replicas=2), labels=set_labels({}, given)), "", 1)
    return caught.value.message


@pytest.mark.parametrize("flag", CHECKED_FLAGS, ids=lambda each: each.flag)
def test_a_flag_that_sets_a_label_is_named_instead_of_it(flag) -> None:
    text = refusal(**{"cron_schedule": "@daily", flag.key: "no:such:thing"})
    assert with_typed_flags(text, [f"{flag.flag}=no:such:thing"]).startswith(flag.flag)
    assert with_typed_flags(text, ["--label", flag.label]) == text


def test_a_flag_that_is_needed_besides_is_named_too() -> None:
    text = with_typed_flags(refusal(canary_promote_after="1m"), ["--canary-promote-after", "1m"])
    assert text.startswith("--canary-promote-after needs --canary:")


def test_flags_of_the_swarm_and_of_updates() -> None:
    with pytest.raises(InvalidArgument) as caught:
        prepare_cluster(ClusterSpec(labels={"shoal.failover-delay": "soon"}))
    assert with_typed_flags(caught.value.message, ["--failover-delay"]).startswith('--failover-delay: "soon"')
    assert with_typed_flags("--env: see --env-file", ["--env-add", "A={{"]) == "--env-add: see --env-file"


VALIDATION = [
    path
    for name in ("*/validate*.py", "standalone/request*.py", "containers/names.py")
    for path in sorted(Path(core.__file__).parent.glob(name))
]


@pytest.mark.parametrize("path", VALIDATION, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_no_refusal_names_a_field_of_the_api_without_a_flag(path) -> None:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Raise):
            text = "".join(str(each.value) for each in ast.walk(node) if isinstance(each, ast.Constant))
            assert not FIELD.search(text) or "--" in text or any(each in text for each in WITHOUT_FLAG), text
