"""Deployments of recipes, and of other services with members."""

import json

import pytest

from shoal.cli.deployments import uploading
from shoal.cli.stacks import recipes
from shoal.model.states import NodeState
from tests.unit.compose.test_recipes import DATA, recipe_file

PLAIN = f"services: {{db: {{image: good, volumes: ['data:{DATA}']}}}}\nvolumes: {{data: {{}}}}"


@pytest.fixture
def built(monkeypatch):
    builds = []
    monkeypatch.setattr(uploading, "build_images", lambda _, wanted: builds.extend(wanted) or frozenset())
    monkeypatch.setattr(recipes, "_is_in_swarm", lambda _, image: any(each.image == image for each in builds))
    return builds


def deploy(swarm, text, *flags):
    return swarm.stack("deploy", text, "--resolve-image=never", *flags)


def test_the_image_is_only_built_when_it_is_missing_or_on_request(swarm, built):
    for options, flags, count in (
        ({}, (), 1),
        ({}, ("--build",), 1),
        ({}, ("--renew-recipes",), 2),
        ({"packages": ["a"]}, (), 3),
    ):
        outcome = deploy(swarm, recipe_file(options), *flags)
        assert (outcome.code, len(built)) == (0, count), outcome
    assert "--no-cache" in built[1].arguments
    assert "PACKAGES=a" in built[2].arguments


@pytest.mark.parametrize(
    ("before", "after", "remedy"),
    [
        (PLAIN, recipe_file(), "import: volume"),
        (recipe_file(), PLAIN, "shoal service rm shop_db"),
        (recipe_file({"members": 3}), recipe_file(), "members: 3"),
    ],
    ids=["no import", "no override", "fewer members"],
)
def test_a_file_that_would_hide_data_changes_nothing(swarm, built, before, after, remedy):
    assert deploy(swarm, before).code == 0
    swarm.pass_seconds(5)
    for task in [] if before == PLAIN else swarm.running(swarm.id_of("shop_db-check")):
        swarm.finish(task, 0)
    swarm.pass_seconds(5)
    services = list(swarm.view.services())
    assert remedy in deploy(swarm, after).err
    assert list(swarm.view.services()) == services


@pytest.mark.parametrize(("lost", "labels", "code"), [(1, {}, 0), (2, {}, 1), (1, {"shoal.primary": "false"}, 1)])
def test_a_release_succeeds_while_an_unchanged_quorum_serves(swarm, lost, labels, code):
    def release(command):
        members = {"image": "good", "deploy": {"replicas": 3, "labels": {"shoal.quorum": "true", **labels}}}
        text = json.dumps({"services": {"db": members, "app": {"image": "good", "command": command}}})
        return deploy(swarm, text, "--wait", "--timeout=40s")

    assert release("1").code == 0
    for task in swarm.running(swarm.id_of("shop_db"))[:lost]:
        swarm.silent.add(task.node_id)
        swarm.set_state(task.node_id, NodeState.DOWN)
    swarm.pass_seconds(30)
    outcome = release("2")
    assert (outcome.code, "serves with only 2/3 members" in outcome.err) == (code, not code)


def test_a_member_that_ends_after_a_refused_deployment_returns_as_it_was(swarm, built):
    def deploy_and_check(options, exit_code):
        assert deploy(swarm, recipe_file(options)).code == 0
        swarm.pass_seconds(5)
        swarm.finish(*swarm.running(swarm.id_of("shop_db-check")), exit_code)
        swarm.pass_seconds(60)
        return swarm.running(swarm.id_of("shop_db"))

    (first,) = deploy_and_check({}, 0)
    assert [each.id for each in deploy_and_check({"parameters": {"work_mem": "much"}}, 1)] == [first.id]
    swarm.finish(first)
    swarm.pass_seconds(60)
    assert [each.spec_version for each in swarm.running(first.service_id)] == [first.spec_version]
