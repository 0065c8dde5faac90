"""Two people and a CI job deploy from random checkouts.

Nothing is lost without a word, and a checkout that lacks nothing is never bothered. What a checkout lacks is worked out
here from the disk and from the shared history, without any code of Shoal.
"""

import random
import re
import shutil

import pytest

from tests.seeds import further_seeds
from tests.sim.losses.team import PICTURE, POINTER, WEB, commit, compose, git, is_quiet, write

STEPS = 16
PEOPLE = ("ann", "bob")


class Story:
    def __init__(self, team, seed):
        self.team, self.chance, self.count = team, random.Random(seed), 0
        self.prefix = self.chance.choice(["", "apps/shop/"])
        # all commits of everybody, with their parents
        self.parents, self.live_commit = {}, None
        web = {"env_file": "app.env", "environment": [*WEB["environment"], "DATABASE=${DATABASE}"]}
        files = {"compose.yaml": compose(web), "site/index.html": "one", "site/logo.png": POINTER}
        files |= {".env": "DATABASE=test", "production.env": "DATABASE=live"}
        git(team.root, "init", "-q", "first")
        rules = {".gitignore": "*.local\napp.env\n", ".gitattributes": "*.png filter=lfs -text\n"}
        commit(team.root / "first", rules | {self.prefix + name: text for name, text in files.items()})
        team.add_submodule(team.root / "first", f"{self.prefix}site/theme")
        team.clone("origin", "--bare", source="first")
        for name in PEOPLE:
            team.fetch_pictures(team.clone(name, "--recurse-submodules", source="origin"))
            write(self.project(name), {"app.env": "FIRST=1\n"})
        self.note_commits("ann")
        assert is_quiet(team.deploy(self.project("ann"), "--env-file production.env"))
        self.live_commit = git(team.root / "ann", "rev-parse", "HEAD")

    def project(self, name):
        return self.team.root / name / self.prefix

    def new_name(self, start):
        self.count += 1
        return f"{start}{self.count:03}"

    def note_commits(self, name):
        lines = git(self.team.root / name, "rev-list", "--parents", "HEAD").splitlines()
        self.parents |= {line.split()[0]: line.split()[1:] for line in lines}

    def reached_from(self, commit_id):
        found, due = set(), [commit_id]
        while due:
            if (next_id := due.pop()) not in found:
                found.add(next_id)
                due += self.parents[next_id]
        return found

    # -- what people do

    def commit(self, name):
        pages = sorted(self.project(name).glob("site/page*"))
        if pages and self.chance.random() < 0.4:
            self.chance.choice(pages).unlink()
        # git takes a page with the text of a removed one for a renaming, and two of those conflict
        page = self.new_name("page")
        commit(self.project(name), {f"site/{page}": page})
        self.note_commits(name)
        if self.chance.random() < 0.7:
            self.pull(name)
            git(self.project(name), "push", "-q")

    def pull(self, name):
        git(self.project(name), "pull", "-q", "--no-rebase", "--no-edit")
        self.note_commits(name)

    def add_settings(self, name):
        write(self.project(name), {f"site/{self.new_name('settings')}.local": "password"})

    def add_variable(self, name):
        file = self.project(name) / "app.env"
        file.write_text(f"{file.read_text()}{self.new_name('KEY')}=hunter2\n")

    def copy_from_production(self, name):
        write(self.project(name), {f"site/{path}": "password" for path in self.team.files() if path.endswith(".local")})
        keys = {key: value for key, value in self.team.variables().items() if key.startswith("KEY")}
        write(self.project(name), {"app.env": "FIRST=1\n" + "".join(f"{key}={keys[key]}\n" for key in keys)})

    def change_by_hand(self, name):
        flags = self.chance.choice([f"--env-add HOTFIX={self.new_name('fix')}", "--replicas 2"])
        self.team.run(self.project(name), f"service update -q --no-resolve-image {flags} shop_web")

    def restart(self, name):
        self.team.run(self.project(name), "service update -q --no-resolve-image --force shop_web")

    def run_job(self, _name):
        shutil.rmtree(self.team.root / "ci", ignore_errors=True)
        commits = git(self.team.root / "origin", "rev-list", "--first-parent", "main").split()[:-1]
        git(self.team.root / "origin", "branch", "-f", "job", self.chance.choice([commits[0], *commits[:2]]))
        is_shallow = self.chance.random() < 0.7
        flags = ["--depth=1"] * is_shallow + ["--recurse-submodules"] * (self.chance.random() < 0.8)
        clone = self.team.clone("ci", "--branch=job", *flags, source="origin")
        if self.chance.random() < 0.8:
            self.team.fetch_pictures(clone)
        write(self.project("ci"), {"app.env": "FIRST=1\n"})
        if self.chance.random() < 0.7:
            self.copy_from_production("ci")
        self.deploy("ci", is_shallow=is_shallow)

    # -- the two rules

    def production(self):
        """Return the word by which Shoal must name each thing that production has, and no commit provides."""
        files, variables = self.team.files(), self.team.variables()
        found = {path for path in files if path.endswith(".local")} | set(
            filter(re.compile("KEY|HOTFIX").match, variables)
        )
        found |= {"theme"} if "theme/style.css" in files else set()
        found |= {"logo.png"} if files["logo.png"] == PICTURE else set()
        found |= {"production.env"} if variables["DATABASE"] == "live" else set()
        return found | ({"Replicas"} if self.team.replicas() > 1 else set())

    def offered(self, project, flags):
        found = {path.name for path in project.glob("site/*.local")}
        found |= set(re.findall(r"KEY\d+", (project / "app.env").read_text()))
        found |= {"theme"} if (project / "site/theme/style.css").exists() else set()
        found |= {"logo.png"} if (project / "site/logo.png").read_text() == PICTURE else set()
        return found | ({"production.env"} if flags else set())

    def deploy(self, name, *, is_shallow=False):
        project, team = self.project(name), self.team
        flags = "--env-file production.env" if self.chance.random() < 0.9 else ""
        head, before = git(project, "rev-parse", "HEAD"), self.production()
        lacking = before - self.offered(project, flags)
        lacking_commits = self.reached_from(self.live_commit) - self.reached_from(head)
        # a script is only warned of changes by hand, and of variables that an `env_file` lacks
        is_refused = any(not word.startswith(("HOTFIX", "Replicas", "KEY")) for word in lacking)
        plan = team.deploy(project, f"{flags} --dry-run", fails=is_refused)
        output = team.deploy(project, flags, fails=is_refused)
        assert re.findall("production .*", plan) == re.findall("production .*", output)
        assert "hunter2" not in output
        if is_refused:
            assert self.production() == before
            assert all(is_named(word, output) for word in lacking)
            if self.chance.random() < 0.5:
                return
            output = team.deploy(project, f"{flags} --accept-losses")
        team.swarm.until(lambda: team.replicas() == 1)
        assert before - self.production() == lacking
        assert all(is_named(word, output) for word in lacking)
        # a shallow clone can't see where another branch began
        can_tell = not is_shallow or head in self.reached_from(self.live_commit)
        if can_tell and any(len(self.parents[commit_id]) == 1 for commit_id in lacking_commits):
            assert "production loses commits" in output
        if not lacking and not lacking_commits:
            assert is_quiet(output)
        if "Nothing has" not in output:
            self.live_commit = head


def is_named(word, output):
    return word in output or (word.startswith(("KEY", "settings")) and " more" in output)


@pytest.mark.parametrize("seed", [*range(2), *further_seeds(2, 300)], ids="seed_{}".format)
def test_nothing_is_lost_in_silence_and_nobody_is_bothered_in_vain(team, seed):
    story = Story(team, seed)
    weights = {
        story.deploy: 5, story.run_job: 3, story.commit: 4, story.pull: 2, story.copy_from_production: 2,
        story.add_settings: 1, story.add_variable: 1, story.change_by_hand: 1, story.restart: 0.5,
    }  # fmt: skip
    for step in story.chance.choices(list(weights), list(weights.values()), k=STEPS):
        step(story.chance.choice(PEOPLE))
