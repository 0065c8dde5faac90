"""A deployment prints a warning once, whoever deploys next. A plan always has it."""

from shoal.model.stacks.effects import caution, hint
from tests.sim.losses.team import WEB, commit, compose

IGNORED = "cpu_shares"
UPLOADS = {"volumes": [*WEB["volumes"], "uploads:/uploads"]}
VOLUMES = {"volumes": {"uploads": {}}}
RISK = "data of shop_web is not protected"


def test_only_new_warnings_are_printed(team):
    ann = team.begin({"compose.yaml": compose()})
    commit(ann, {"compose.yaml": compose({IGNORED: 5})})
    assert IGNORED in team.deploy(ann)
    commit(ann, {"compose.yaml": compose({IGNORED: 5, "cpuset": "0"}), "site/index.html": "two"})
    output = team.deploy(team.clone("bob"))
    assert (IGNORED in output, "cpuset" in output, "still hold" in output) == (False, True, False)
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


def test_a_warning_is_the_same_in_another_line_and_by_another_path(team):
    text = compose({IGNORED: 5}, {"networks": {"spare": {}}})
    ann = team.begin({"compose.yaml": text})
    assert "spare is unused" in team.deploy(ann)
    commit(ann, {"compose.yaml": f"# the shop\n{text}", "site/index.html": "two"})
    output = team.deploy(ann, f"-c {ann}/compose.yaml")
    assert (IGNORED in output, "spare" in output) == (False, False)


def test_the_swarm_repeats_warnings_about_data_but_no_advice(team, monkeypatch):
    remarks = [caution("is created empty", "shop_web"), hint("a hint", "shop_web")]
    monkeypatch.setattr("shoal.manager.control.dry_run.obstacles.proxy_advice", lambda *_: remarks)
    ann = team.begin()
    assert "a hint" in team.deploy(ann)
    output = team.deploy(ann)
    assert ("is created empty" in output, "a hint" in output) == (True, False)


def test_a_new_volume_brings_its_risk_once(team):
    ann = team.begin()
    team.deploy(ann)
    commit(ann, {"compose.yaml": compose(UPLOADS, VOLUMES)})
    assert RISK in team.deploy(ann)
    commit(ann, {"site/index.html": "two"})
    assert RISK not in team.deploy(ann)


def test_the_first_success_has_the_risks_that_a_failure_left_out(team):
    broken = {"image": "busybox", "environment": ["FLAW=crash:1"]}
    ann = team.begin({"compose.yaml": compose(UPLOADS, VOLUMES, worker=broken)})
    assert "failed after" in team.deploy(ann, fails=True)
    commit(ann, {"compose.yaml": compose(UPLOADS, VOLUMES, worker={"image": "busybox"})})
    assert RISK in team.deploy(ann)
