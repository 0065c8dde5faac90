"""Once `shoal deploy` has guarded the hotfixes of a service, only an explicit setting ends that."""

import itertools

import pytest

from tests.sim.decisions.project import answers, deploy, site, write


def stack_deploy(swarm, web):
    write(web=web)
    swarm.shoal("stack deploy --resolve-image never --wait --accept-losses shop")


def survives_a_bad_hotfix(swarm):
    before = answers(swarm)
    swarm.shoal("service update --no-resolve-image --env-add RELEASE=99 --env-add FLAW=crash:1 shop_web", fails=True)
    swarm.pass_seconds(30)
    return bool(before) and answers(swarm) == before and "rollback_completed" in swarm.shoal("service inspect shop_web")


STEPS = {
    "stack deploy": lambda swarm, number: stack_deploy(swarm, site(number)),
    "unchanged stack deploy": lambda swarm, _: swarm.shoal("stack deploy --resolve-image never --wait shop"),
    "failed deploy": lambda swarm, number: (deploy(swarm, web=site(number, "crash:1"), fails=True), write(web=site(2))),
    "rollback": lambda swarm, _: swarm.shoal("rollback --yes", fails=None),
    "service rollback": lambda swarm, _: swarm.shoal("service rollback shop_web", fails=None),
    "hotfix": lambda swarm, number: swarm.shoal(f"service update --no-resolve-image --env-add A={number} shop_web"),
}


@pytest.mark.parametrize("steps", list(itertools.product(STEPS, ["stack deploy", "rollback"])), ids=", ".join)
def test_no_other_command_ends_the_guard(swarm, steps):
    stack_deploy(swarm, site(1))
    deploy(swarm, web=site(2))
    for number, step in enumerate(steps, start=3):
        STEPS[step](swarm, number)
    assert survives_a_bad_hotfix(swarm)


def test_a_deployment_guards_the_services_that_it_leaves_unchanged(swarm):
    stack_deploy(swarm, site(1))
    swarm.journal.clear()
    deploy(swarm, web=site(1))
    assert not swarm.journal
    assert "Nothing has changed" in deploy(swarm, web=site(1))
    assert survives_a_bad_hotfix(swarm)


def test_a_service_of_an_earlier_version_keeps_its_guard(swarm):
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr("shoal.manager.control.service_plans.CHECKED_DEPLOYMENT", "Shoal 0.6")
        deploy(swarm, web=site(1))
    stack_deploy(swarm, site(2))
    assert survives_a_bad_hotfix(swarm)


def test_a_failure_action_ends_the_guard(swarm):
    deploy(swarm, web=site(1))
    stack_deploy(swarm, site(2, deploy={"update_config": {"failure_action": "pause"}}))
    assert not survives_a_bad_hotfix(swarm)
