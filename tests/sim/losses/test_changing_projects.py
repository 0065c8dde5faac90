"""Losses that hide behind something else: a commit that moves things, an undo, a copy without git, an upgrade."""

import shutil

import pytest

from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS
from tests.sim.losses.team import POINTER, commit, compose, git, is_quiet, write
from tests.sim.losses.test_losses import WORKER, building, with_variables

IGNORED = {".gitignore": "local.php\n.env\n"}


def deployed_with_settings(team):
    ann = team.begin(IGNORED)
    write(ann, {"site/local.php": "key"})
    team.deploy(ann)
    return ann


def copy_without_git(team, folder, *left_out):
    return shutil.copytree(folder, team.root / "copy", ignore=shutil.ignore_patterns(".git", *left_out))


@pytest.mark.parametrize("is_undone", [True, pytest.param(False, marks=pytest.mark.long)])
def test_the_way_back_does_not_settle_a_conflict_again(images, team, is_undone):
    web = {"volumes": ["./app:/srv"]}
    ann = team.begin({"compose.yaml": compose(web), "app/index.php": "1", "app/state": "1"})
    team.deploy(ann)
    node = team.swarm.places("shop_web")[0].path_of(str(ann))
    write(node, {"app/state": "theirs"})
    commit(ann, {"app/state": "2"})
    team.deploy(ann, "--accept-losses")
    assert (node / "app/state").read_text() == "2"
    write(node, {"app/state": "written since"})
    flaw = {"environment": ["FLAW=crash:1"]} if is_undone else {}
    commit(ann, {"app/index.php": "2", "compose.yaml": compose(web | flaw)})
    team.deploy(ann, fails=is_undone)
    if not is_undone:
        team.run(ann, "rollback")
    assert [(node / "app" / name).read_text() for name in ("index.php", "state")] == ["1", "written since"]
