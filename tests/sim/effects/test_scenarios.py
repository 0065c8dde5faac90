"""Every scenario through every command, after every command."""

import pytest

from tests.sim.effects.shop import PLAIN, SCENARIOS, Shop

DEPLOY, STACK_DEPLOY = "deploy", "stack deploy --wait"


def warnings_in(printed: str) -> str:
    return "\n".join(
        line
        for line in printed.splitlines()
        if "production" in line or "may not be able" in line or line.startswith("warning")
    )


def check_is_told(printed: str, word: str, harm: str) -> None:
    if harm == PLAIN:
        assert (word in printed, warnings_in(printed)) == (True, "")
    else:
        assert word in warnings_in(printed)


@pytest.mark.parametrize("second", [DEPLOY, STACK_DEPLOY])
@pytest.mark.parametrize("first", [DEPLOY, STACK_DEPLOY])
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_change_is_told_in_the_same_way_by_all_commands(team, name, first, second):
    shop, scenario = Shop(team, first), SCENARIOS[name]
    clone, is_refused = scenario.prepare(shop), scenario.harm != PLAIN
    plan = "stack plan" if second == DEPLOY else "stack deploy --dry-run"
    check_is_told(shop.deploy(clone, plan, fails=is_refused), scenario.word, scenario.harm)
    check_is_told(shop.deploy(clone, second, fails=is_refused), scenario.word, scenario.harm)
    if is_refused:
        shop.deploy(clone, f"{second} --accept-losses")
    assert warnings_in(shop.deploy(clone, first)) == "", "the same deployment again"
    assert scenario.word in shop.run(clone, "stack history")
    if scenario.way_back != PLAIN:
        assert "nothing was rolled back" in shop.run(clone, "rollback", fails=True)
        shop.run(clone, "rollback --accept-losses")
    else:
        printed = shop.run(clone, "rollback")
        assert "production" not in printed
    shop.deploy(clone, second, fails=None)
