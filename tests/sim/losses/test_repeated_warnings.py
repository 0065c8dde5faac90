"""A deployment prints a warning once, whoever deploys next. A plan always has it."""

from tests.sim.losses.team import commit, compose

IGNORED = "cpu_shares"


def test_only_new_warnings_are_printed(team):
    ann = team.begin({"compose.yaml": compose()})
    commit(ann, {"compose.yaml": compose({IGNORED: 5})})
    assert IGNORED in team.deploy(ann)
    commit(ann, {"compose.yaml": compose({IGNORED: 5, "cpuset": "0"}), "site/index.html": "two"})
    output = team.deploy(team.clone("bob"))
    assert (IGNORED in output, "cpuset" in output, "`shoal stack plan` shows them" in output) == (False, True, True)
    assert IGNORED in team.run(ann, "stack plan --resolve-image never")


def test_a_warning_that_returns_is_new(team):
    ann = team.begin({"compose.yaml": compose({IGNORED: 5})})
    team.deploy(ann)
    commit(ann, {"compose.yaml": compose(), "site/index.html": "two"})
    assert "still hold" not in team.deploy(ann)
    commit(ann, {"compose.yaml": compose({IGNORED: 5})})
    assert IGNORED in team.deploy(ann)


def test_an_error_comes_with_all_warnings(team):
    ann = team.begin({"compose.yaml": compose({IGNORED: 5})})
    team.deploy(ann)
    commit(ann, {"compose.yaml": compose({IGNORED: 5, "prots": []})})
    assert IGNORED in team.deploy(ann, fails=True)
