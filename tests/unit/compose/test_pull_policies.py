"""Whether a service with `image` and `build` runs the published image, and that none is replaced in silence."""

import itertools

import pytest

from shoal.compose.pull_policies import Building, Choice, Sources, choose_image, named_images
from tests.unit.compose.files import Files

NOWHERE, BUILT, LOADED = Sources(), Sources(is_built=True), Sources(is_loaded=True)
PULLED, RUNNING = Sources(pulled_digest="local"), Sources(runs_published=True)
PUBLISHED = Sources(registry_digest=lambda: "remote")
BUILT_AND_PUBLISHED = PUBLISHED._replace(is_built=True)
POLICIES = ("", "always", "missing", "never")


@pytest.mark.parametrize(
    ("policy", "building", "sources", "expected"),
    [
        ("", Building.USUAL, NOWHERE, Choice(builds=True)),
        ("", Building.USUAL, BUILT_AND_PUBLISHED, Choice(builds=True)),
        ("", Building.UNNAMED, NOWHERE, Choice()),
        ("build", Building.UNNAMED, PULLED, Choice(builds=True)),
        ("build", Building.NOTHING, NOWHERE, Choice()),
        ("always", Building.USUAL, BUILT_AND_PUBLISHED, Choice(digest="remote")),
        ("always", Building.NOTHING, PULLED, Choice(resolve="always")),
        ("missing", Building.USUAL, PUBLISHED, Choice(resolve="changed")),
        ("missing", Building.USUAL, BUILT_AND_PUBLISHED, Choice(digest="remote")),
        ("missing", Building.USUAL, BUILT, Choice(builds=True)),
        ("missing", Building.UNNAMED, BUILT, Choice(is_local=True)),
        ("missing", Building.USUAL, PULLED, Choice(digest="local", resolve="never")),
        ("missing", Building.NOTHING, RUNNING, Choice(resolve="changed")),
        ("never", Building.USUAL, PUBLISHED, Choice(builds=True)),
        ("never", Building.USUAL, LOADED, Choice(is_local=True)),
    ],
)
def test_a_policy_is_honoured(policy, building, sources, expected):
    assert choose_image("app", policy, building, sources) == expected


@pytest.mark.parametrize("sources", [LOADED, PULLED, RUNNING, RUNNING._replace(is_built=True), PUBLISHED])
def test_no_build_replaces_an_image_of_others_in_silence(sources):
    for policy, building in itertools.product(POLICIES[:3] if sources is PUBLISHED else POLICIES, Building):
        choice = choose_image("vendor/app", policy, building, sources)
        assert choice.builds == (building == Building.EVERYTHING or (building, policy) == (Building.USUAL, ""))
        assert not choice.builds or "replaces vendor/app" in choice.warning


def test_an_image_that_cannot_be_had_is_named():
    assert "app can't be pulled, so it is built" in choose_image("app", "always", Building.USUAL, NOWHERE).warning
    assert "lacks app" in choose_image("app", "never", Building.NOTHING, PUBLISHED).refusal


def test_the_spellings_of_policies():
    text = (
        "services: {a: {image: i, pull_policy: every_2d3h}, b: {image: i, pull_policy: if_not_present}, c: {build: .}}"
    )
    assert named_images(Files({"c.yml": text}).project()) == {"a": "always", "b": "missing"}
