"""Which named inputs, variables and commits count as lost."""

import pytest

from shoal.compose.loading.inputs import Inputs
from shoal.core.effects.harm import is_harmful
from shoal.core.losses import inputs
from shoal.core.losses.commits import History, ancestors_to_store, commit_losses
from shoal.core.losses.variables import LocalVariables, lacking_variables, variable_losses
from shoal.model.base import replace
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.deployments import LiveRelease, ProjectOrigin

REFUSE = True
OR_REMOVE = "a, or use `shoal service rm worker`"


def origin(text):
    """As in `-c a b`."""
    return ProjectOrigin(files=tuple(text.removeprefix("-c").split()), are_files_named=text.startswith("-c"))


@pytest.mark.parametrize(
    ("deployed", "chosen", "on_disk", "expected"),
    [
        ("-c a", "a", "a", []),
        ("-c a", "-c a b", "a", []),
        ("-c a", "a override", "a", [REFUSE]),
        ("-c a b", "-c a", "a b", [REFUSE]),
        ("-c a b", "-c a", "a", [REFUSE]),
        ("-c a committed", "a", "a", []),
        ("-c a production", "-c a development", "a", [REFUSE]),
        ("a override", "a", "a", [REFUSE]),
        ("a override", "-c a", "a override", [REFUSE]),
    ],
)
def test_compose_files(deployed, chosen, on_disk, expected):
    live = LiveRelease(origin=origin(deployed), sources=ReleaseSources(committed_files=("committed",)))
    assert [
        is_harmful(loss)
        for loss in inputs.compose_file_losses(live, origin(chosen), on_disk.split(), is_same_sender=False)
    ] == expected


@pytest.mark.parametrize(
    ("deployed", "named", "is_lost"),
    [("a", [], True), ("a", ["b"], True), ("a", ["b", "a"], False), ("../1", ["../2"], False), ("../1", [], True)],
)
def test_env_files(deployed, named, is_lost):
    live = LiveRelease(sources=ReleaseSources(env_files=(deployed,)))
    assert inputs.left_out_env_files(live, named, ()) == [deployed] * is_lost
    assert inputs.env_file_loss(live, [deployed]).remedy == f"add --env-file {deployed}"


@pytest.mark.parametrize(("profiles", "remedies"), [(("a",), ["a"]), (("*",), ["'*'"]), (("b",), [OR_REMOVE])])
def test_profiles(profiles, remedies):
    live = LiveRelease(members=("worker",), sources=ReleaseSources(profiles=profiles))
    losses = inputs.profile_losses(live, {"worker": ["a"], "other": ["b"]})
    assert [loss.remedy.removeprefix("add --profile ") for loss in losses] == remedies


@pytest.mark.parametrize(("on_disk", "stored"), [((), ("a",)), (("a",), ("../1",))])
def test_a_temporary_env_file_stands_in_for_one_that_is_not_here(on_disk, stored):
    live = LiveRelease(sources=ReleaseSources(env_files=("a",)))
    assert inputs.left_out_env_files(live, ("../1",), on_disk) == list(on_disk)
    assert inputs.env_files_to_store(live, ("../1",), on_disk) == stored


@pytest.mark.parametrize(("files", "env_files", "count"), [("a c b", "e f", 0), ("b a", "f", 1), ("b a", "f e", 2)])
def test_the_order_of_files(files, env_files, count):
    live = LiveRelease(origin=origin("-c a b"), sources=ReleaseSources(env_files=("e", "f")))
    assert len(list(inputs.order_losses(live, origin(files), env_files.split()))) == count


@pytest.mark.parametrize(("deployed", "expected"), [("-c a b", "-c a c"), ("a b", "a b")])
def test_only_named_files_are_followed_to_their_new_names(deployed, expected):
    live = LiveRelease(origin=origin(deployed), sources=ReleaseSources(env_files=("e",)))
    renamed = inputs.with_renamed_files(live, {"b": "c", "e": "f"})
    assert (renamed.origin, renamed.sources.env_files) == (origin(expected), ("f",))


@pytest.mark.parametrize(
    ("here", "expected"),
    [
        (LocalVariables(unset=["NEVER", "COMMITTED"], defaulted=["NEVER", "PLAIN"], empty=["NEVER"]), []),
        (LocalVariables(unset=["KEY", "./optional"]), [REFUSE, REFUSE]),
        (LocalVariables(unset=["PLAIN"]), [REFUSE]),
        (LocalVariables(shortened=["UNRECORDED"]), [REFUSE]),
        (LocalVariables(defaulted=["KEY"]), [REFUSE]),
        (LocalVariables(empty=["KEY"]), [REFUSE]),
        (LocalVariables(unset=["KEY"], own=["KEY"]), []),
        (LocalVariables(shortened=["ALWAYS_UNSET"], defaulted=["KEY"], given=["KEY"]), []),
    ],
)
def test_variables(here, expected):
    sources = ReleaseSources(
        committed_variables=("COMMITTED",),
        variables_without_value=("ALWAYS_UNSET", "KEY"),
        variables_at_default=("PLAIN",),
    )
    live = LiveRelease(inputs=("KEY", "COMMITTED", "PLAIN", "./optional"), sources=sources)
    assert [is_harmful(loss) for loss in variable_losses(live, lacking_variables(live, here))] == expected


def test_a_script_may_generate_its_file_under_another_name_each_time():
    live = LiveRelease(origin=origin("-c generated1"), sources=ReleaseSources())
    assert not list(inputs.compose_file_losses(live, origin("-c generated2"), (), is_same_sender=True))


def test_a_committed_variable_is_lost_if_its_file_is_not_read():
    live = LiveRelease(inputs=("MODE",), sources=ReleaseSources(committed_variables=("MODE",)))
    losses = variable_losses(
        live, lacking_variables(live, LocalVariables(defaulted=["MODE"]), reads_committed_files=False)
    )
    assert [is_harmful(loss) for loss in losses] == [REFUSE]


def test_the_loader_notes_how_a_variable_gets_its_value():
    noted = Inputs()
    for name, value in {"SAME": "1", "OTHER": "2", "EMPTY": "", "UNSET": None}.items():
        noted.note(name, value, default="1")
    assert (noted.given_as_default, noted.empty, noted.defaulted) == ({"SAME"}, {"EMPTY"}, {"UNSET": {"1"}})


LIVE = LiveRelease(commit="c3", sources=ReleaseSources(ancestors=("c2", "c1"), committed_at_seconds=30, tree="t"))


@pytest.mark.parametrize(
    ("history", "is_lost"),
    [
        (History(), False),
        (History("c3"), False),
        (History("c4", lacking=[]), False),
        (History("c2", lacking=["c3"]), True),
        (History("c4", 40, ancestors=["c2", "c1"]), True),
        (History("c4", 10, ancestors=["c3"], cut_at=["c3"]), False),
        (History("c9", 90, ancestors=["c8"], cut_at=["c8"]), False),
        (History("c1", 30, ancestors=["c0"], cut_at=["c0"]), True),
        (History("b3", 40, ancestors=["c2"], cut_at=["c2"]), True),
        (History("b3", 40, ancestors=["c2"], cut_at=["c2"], trees=["later", "t"]), False),
        (History("a1", 10, ancestors=["a0"], cut_at=["a0"]), True),
    ],
)
def test_commits(history, is_lost):
    assert ["c3" in loss.loss for loss in commit_losses(LIVE, history, is_job=False)] == [True] * is_lost


@pytest.mark.parametrize(
    ("history", "is_refused"),
    [
        (History("c2", 40, ancestors=["c1"], cut_at=["c1"], branch="main"), True),
        (History("c2", 20, ancestors=["c1"], cut_at=["c1"]), True),
        (History("c2", 20, ancestors=["c1"], cut_at=["c1"], branch="other"), False),
        (History("a1", 10, ancestors=["a0"], cut_at=["a0"], branch="main"), True),
        (History("a1", 40, ancestors=["a0"], cut_at=["a0"], branch="main"), False),
        (History("b3", 10, ancestors=["c2"], cut_at=["c2"]), False),
        (History("a1", 10, lacking=["c3"]), False),
        (History("a1", 40, lacking=["c3"], is_before_live=True), True),
    ],
)
def test_a_job_is_only_refused_for_an_earlier_commit_of_its_branch(history, is_refused):
    live = replace(LIVE, sources=replace(LIVE.sources, sender="ci", branch="main"))
    assert list(map(is_harmful, commit_losses(live, history, is_job=True))) == [True] * is_refused


def test_shallow_clones_pass_the_list_of_commits_on():
    assert ancestors_to_store(LIVE, History("c5", 50, ancestors=["c4"], cut_at=["c4"])) == ("c4", "c3", "c2", "c1")
    assert ancestors_to_store(LIVE, History("c2", 20, ancestors=["c1"], cut_at=["c1"])) == ("c1",)
