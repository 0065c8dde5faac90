"""A key accepts one change of one object, and can stay in a job."""

import re

import pytest

from tests.sim.effects.company import Company

pytestmark = pytest.mark.usefixtures("images")
ALL, WITHOUT_OLD = "shop.localhost,www.localhost,old.localhost", "shop.localhost,www.localhost"


@pytest.fixture
def company(team, monkeypatch):
    company = Company(team, monkeypatch)
    serve(company, ALL)
    return company


def serve(company, names, *, fails=False):
    company.labels["shoal.https"] = names
    return company.push(fails=fails)


def flags_in(printed):
    return re.findall(r"--accept \S+", printed)


def test_a_key_accepts_only_its_own_effect(company):
    old, www = flags_in(serve(company, "shop.localhost", fails=True))
    assert ("old.localhost" in old, "www.localhost" in www) == (True, True)
    assert flags_in(company.script(f"deploy {old}", fails=True)) == [www]
    assert "production loses https://old.localhost" in company.script(f"deploy {old} {www}")
    assert "Nothing has changed" in company.script(f"deploy {old} {www}")


def test_the_key_of_a_plan_outlasts_other_commits_and_their_deployments(company):
    serve(company, WITHOUT_OLD, fails=True)
    (flag,) = flags_in(company.script("stack plan", fails=True))
    company.web["environment"]["RELEASE"] = "2"
    serve(company, ALL)
    assert flags_in(serve(company, WITHOUT_OLD, fails=True)) == [flag]
    company.script(f"stack deploy {flag}")


@pytest.mark.parametrize("accepts_all", [False, True])
@pytest.mark.parametrize("rolls_back", [False, True])
def test_a_key_does_not_accept_the_same_change_again(company, accepts_all, rolls_back):
    (flag,) = flags_in(serve(company, WITHOUT_OLD, fails=True))
    company.script(f"deploy {'--accept-losses' if accepts_all else flag}")
    company.script("rollback") if rolls_back else serve(company, ALL)
    company.web["environment"]["RELEASE"] = "2"
    serve(company, WITHOUT_OLD, fails=True)
    assert "old.localhost" in company.script(f"deploy {flag}", fails=True)


def test_a_key_is_not_used_up_by_a_deployment_that_is_undone(company):
    company.web["environment"]["FLAW"] = "crash:1"
    (flag,) = flags_in(serve(company, WITHOUT_OLD, fails=True))
    assert "failed after" in company.script(f"deploy {flag}", fails=True)
    del company.web["environment"]["FLAW"]
    assert flags_in(company.push(fails=True)) == [flag]


def test_a_key_does_not_accept_another_value(company):
    for key in ("key-2", "key-3", "key-1"):
        company.files_of_ci["key"] = key
        printed = company.push(fails=key == "key-1")
    (flag,) = flags_in(printed)
    company.files_of_ci["key"] = "key-2"
    company.script(f"deploy {flag}", fails=True)


@pytest.mark.parametrize("command", ["rollback", "service rollback shop_db"])
def test_a_rollback_takes_its_key_and_calls_nothing_a_loss(company, command):
    company.services["db"]["image"] = "postgres:17"
    company.push()
    printed = company.script(command, fails=True)
    assert not re.search("lose|loss", printed)
    company.script(f"{command} {' '.join(flags_in(printed))}")
