"""Two people and a CI job deploy from random checkouts.

Nothing is lost without a word, and a checkout that lacks nothing is never bothered. What a checkout lacks is worked out
here from the disk and from the shared history, without any code of Shoal.
"""

import random
import re
import shutil
import zlib

import pytest

from tests.seeds import further_seeds
from tests.sim.losses.team import PICTURE, POINTER, WEB, commit, compose, git, is_quiet, write

STEPS = 16
PEOPLE = ("ann", "bob")
IGNORED = "*.local\napp.env\ndist\nnode_modules\n__pycache__\n*.log\n*.swp\n"
LITTER = ("__pycache__/a.pyc", "node_modules/a/package.json", "logs/debug.log", ".index.html.swp")


class Story:
    def __init__(self, team, seed):
        self.team, self.chance, self.count = team, random.Random(seed), 0
        self.prefix = self.chance.choice(["", "apps/shop/"])
        # all commits of everybody, with their parents
        self.parents, self.live_commit = {}, None
        # the live sender; the hotfix that a commit is a copy of; the commit that has the text of an edit
        self.sender, self.originals, self.commit_of_edit = "ann", {}, {}
        web = {"env_file": "app.env", "environment": [*WEB["environment"], "DATABASE=${DATABASE}"]}
        files = {"compose.yaml": compose(web), "site/index.html": "one", "site/logo.png": POINTER}
        files |= {".env": "DATABASE=test", "production.env": "DATABASE=live"}
        git(team.root, "init", "-q", "first")
        rules = {".gitignore": IGNORED, ".gitattributes": "*.png filter=lfs -text\n"}
        commit(team.root / "first", rules | {self.prefix + name: text for name, text in files.items()})
        team.add_submodule(team.root / "first", f"{self.prefix}site/theme")
        team.clone("origin", "--bare", source="first")
        for name in PEOPLE:
            team.fetch_pictures(team.clone(name, "--recurse-submodules", source="origin"))
            write(self.project(name), {"app.env": "FIRST=1\n"})
        self.note_commits("ann")
        self.build("ann")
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
                due += [*self.parents[next_id], *self.originals.get(next_id, ())]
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
        folder = self.chance.choice(["site", "site/keys"])
        write(self.project(name), {f"{folder}/{self.new_name('settings')}.local": "password"})

    def litter(self, name):
        write(self.project(name), {f"site/{path}": name for path in self.chance.sample(LITTER, 2)})

    def build(self, name):
        """A page for each page, and a bundle whose name changes with them. Bob's earlier bundles stay."""
        project = self.project(name)
        for file in project.glob("site/dist/*.html" if name == "bob" else "site/dist/*"):
            file.unlink()
        pages = sorted(path.name for path in project.glob("site/page*"))
        bundle = f"app-0{zlib.crc32(repr(pages).encode()):08x}.js"
        write(project, {f"site/dist/{file}": "" for file in (bundle, *(f"{page}.html" for page in pages))})

    def try_draft(self, name):
        draft = f"site/{self.new_name('draft')}"
        write(self.project(name), {draft: ""})
        self.deploy(name)
        write(self.project(name), {draft: None})
        self.deploy(name)

    def fix_before_committing(self, name):
        project, text = self.project(name), self.new_name("edit")
        self.pull(name)
        write(project, {"site/index.html": text})
        self.deploy(name)
        if self.chance.random() < 0.7:
            commit(project, subject=text)
            self.commit_of_edit[text] = git(project, "rev-parse", "HEAD")
            self.note_commits(name)
            git(project, "push", "-q")
        git(project, "checkout", "-q", "site/index.html")
        self.run_job(name)

    def fix_on_branch(self, name):
        """The forge squashes or rebases the branch, unless that is forgotten. The main branch may have moved on."""
        project, fix = self.project(name), self.new_name("fix")
        git(project, "fetch", "-q")
        git(project, "switch", "-qc", fix, "origin/main")
        for part in range(self.chance.randint(1, 2)):
            commit(project, {f"site/{fix}-{part}": fix}, f"{fix}, part {part}")
        self.note_commits(name)
        self.deploy(name)
        git(project, "switch", "-q", "--detach", "origin/main")
        for _ in range(self.chance.randint(0, 2)):
            commit(project, {f"site/{self.new_name('news')}": ""})
        way = self.chance.choice(["squash", "rebase", "forget"])
        if way != "forget":
            git(project, *(("merge", "--squash", fix) if way == "squash" else ("cherry-pick", f"origin/main..{fix}")))
            if way == "squash":
                commit(project, subject=fix)
            if (copy := git(project, "rev-parse", "HEAD")) != (original := git(project, "rev-parse", fix)):
                self.originals[copy] = [original]
        self.note_commits(name)
        git(project, "push", "-q", "origin", "HEAD:main")
        git(project, "switch", "-q", "main")
        self.run_job(name)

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
        self.deploy("ci", is_shallow=is_shallow, builds=self.chance.random() < 0.9)

    # -- the two rules

    def production(self):
        """Return the word by which Shoal must name each thing that production has, and no commit provides."""
        files, variables = self.team.files(), self.team.variables()
        found = {path for path in files if path.endswith(".local") or path.startswith("draft")}
        found |= set(filter(re.compile("KEY|HOTFIX").match, variables))
        found |= {"theme"} if "theme/style.css" in files else set()
        found |= {"logo.png"} if files["logo.png"] == PICTURE else set()
        found |= {"dist"} if any(path.startswith("dist/") for path in files) else set()
        found |= {"production.env"} if variables["DATABASE"] == "live" else set()
        return found | ({"Replicas"} if self.team.replicas() > 1 else set())

    def offered(self, project, flags):
        site = project / "site"
        found = {path.relative_to(site).as_posix() for path in (*site.rglob("*.local"), *site.glob("d*"))}
        found |= set(re.findall(r"KEY\d+", (project / "app.env").read_text()))
        found |= {"theme"} if (site / "theme/style.css").exists() else set()
        found |= {"logo.png"} if (site / "logo.png").read_text() == PICTURE else set()
        return found | ({"production.env"} if flags else set())

    def accidents(self, name, lacking, head):
        """Return the words for what must stop a script. A person may take back what they have deployed themselves."""
        project, is_own = self.project(name), name == self.sender != "ci"
        found = lacking - {"Replicas"}
        if is_own:
            found = {word for word in found if not word.startswith(("draft", "KEY"))}
        if name == self.sender and (is_own or head != self.live_commit) and any(project.glob("site/keys/*")):
            found = {word for word in found if not word.startswith("keys/")}
        commits, text = self.reached_from(head), self.team.files()["index.html"]
        is_uncommitted = text != "one" and self.commit_of_edit.get(text) not in self.reached_from(self.live_commit)
        if is_uncommitted and not is_own and self.commit_of_edit.get(text) not in commits:
            found.add("index.html")
        if any(len(self.parents[commit_id]) == 1 for commit_id in self.reached_from(self.live_commit) - commits):
            found.add("lose commits")
        return found

    def deploy(self, name, *, is_shallow=False, builds=True):
        project, team = self.project(name), self.team
        if builds:
            self.build(name)
        flags = "--env-file production.env" if self.chance.random() < 0.9 else ""
        head, before = git(project, "rev-parse", "HEAD"), self.production()
        lacking = before - self.offered(project, flags)
        output = self.judge(project, flags, self.accidents(name, lacking, head), is_shallow=is_shallow)
        if output is None:
            assert self.production() == before
            return
        team.swarm.until(lambda: team.replicas() == 1)
        assert before - self.production() == lacking
        assert all(is_named(word.replace("Replicas", "1 replica"), output) for word in lacking)
        if "Nothing has" not in output:
            self.live_commit, self.sender = head, name

    def judge(self, project, flags, accidents, *, is_shallow):
        """Return the output of the deployment, or None if it was refused and left at that."""
        team, is_refused = self.team, bool(accidents)
        plan = team.deploy(project, f"{flags} --dry-run", fails=is_refused)
        output = team.deploy(project, flags, fails=is_refused)
        assert re.findall("production .*", plan) == re.findall("production .*", output)
        assert "hunter2" not in output
        if not is_refused:
            assert is_quiet(output)
            return output
        assert all(is_named(word, output) for word in accidents)
        return team.deploy(project, f"{flags} --accept-losses") if self.chance.random() < 0.5 else None

    def play(self):
        weights = {
            self.deploy: 5, self.run_job: 3, self.commit: 4, self.pull: 2, self.copy_from_production: 2,
            self.add_settings: 1.5, self.add_variable: 1, self.change_by_hand: 1, self.restart: 0.5,
            self.litter: 2, self.try_draft: 0.5, self.fix_before_committing: 1, self.fix_on_branch: 1.5,
        }  # fmt: skip
        for step in self.chance.choices(list(weights), list(weights.values()), k=STEPS):
            step(self.chance.choice(PEOPLE))


def is_named(word, output):
    if word.startswith("keys/") and "./site/keys/, " in output:
        return True
    return word in output or (word.startswith(("KEY", "settings", "keys/")) and " more" in output)


@pytest.mark.parametrize("seed", [*range(2), *further_seeds(2, 300)], ids="seed_{}".format)
def test_nothing_is_lost_in_silence_and_nobody_is_bothered_in_vain(team, seed):
    Story(team, seed).play()
