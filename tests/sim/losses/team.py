"""Clones of one repository, and what production has of them."""

import json
import os
import subprocess
from pathlib import Path

from shoal.language.file_archive import unpack
from tests.sim.cluster.engine import slot_of

POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 8\n"
PICTURE = "picture\n"
WEB = {"image": "busybox", "environment": ["STOPS_IN=0.1"], "volumes": ["./site:/www:ro"]}


def git(folder, *words):
    return subprocess.run(["git", *words], cwd=folder, check=True, capture_output=True, text=True).stdout.strip()


def write(folder, files):
    """None removes a file."""
    for name, text in files.items():
        path = Path(folder) / name
        if text is None:
            path.unlink()
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)


def compose(web=(), top=(), **others):
    return json.dumps({"name": "shop", "services": {"web": WEB | dict(web), **others}, **dict(top)})


def commit(folder, files=(), subject="A change"):
    write(folder, dict(files))
    git(folder, "add", "-A")
    git(folder, "commit", "-q", "--allow-empty", "-m", subject)


def is_quiet(output):
    return "warning" not in output and "would lose" not in output


class Team:
    def __init__(self, swarm, monkeypatch, root):
        self.swarm, self.root, self._monkeypatch = swarm, root, monkeypatch
        settings = '[user]\nname = Ann\nemail = a@b\n[init]\ndefaultBranch = main\n[protocol "file"]\nallow = always\n'
        # or each commit and pull would start another process
        settings += "[maintenance]\nauto = false\n"
        write(root, {"gitconfig": settings, "pointer": POINTER})
        monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(root / "gitconfig"))
        monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
        monkeypatch.setattr("shoal.cli.deployments.following.POLL_SECONDS", 1.0)

    def begin(self, files=(), name="ann"):
        git(self.root, "init", "-q", name)
        commit(self.root / name, {"compose.yaml": compose(), "site/index.html": "one", **dict(files)}, "Begin")
        return self.root / name

    def clone(self, name, *flags, source="ann"):
        git(self.root, "clone", "-q", *flags, f"file://{self.root / source}", name)
        return self.root / name

    def add_submodule(self, folder, path):
        git(self.root, "init", "-q", "theme")
        commit(self.root / "theme", {"style.css": "red", "Dockerfile": "FROM busybox"})
        git(folder, "submodule", "-q", "add", str(self.root / "theme"), path)
        commit(folder)

    def fetch_pictures(self, folder):
        """Git LFS is a filter like this one."""
        git(folder, "config", "filter.lfs.clean", f"cat >/dev/null; cat {self.root / 'pointer'}")
        git(folder, "config", "filter.lfs.smudge", f"cat >/dev/null; echo {PICTURE.strip()}")
        for picture in folder.rglob("*.png"):
            picture.unlink()
            git(folder, "checkout", "-q", "--", str(picture))

    def run(self, folder, line, *, fails=False):
        """The user is named after the clone."""
        self._monkeypatch.chdir(folder)
        self._monkeypatch.setenv("PWD", os.fspath(folder))
        self._monkeypatch.setenv("SUDO_USER", folder.relative_to(self.root).parts[0])
        return self.swarm.shoal(line, fails=fails)

    def deploy(self, folder, flags="", *, fails=False):
        return self.run(folder, f"deploy --timeout 2m --resolve-image never {flags}", fails=fails)

    def fill(self, *volumes):
        """Let tasks have written to volumes, since an empty one may go unasked."""
        for host in self.swarm.hosts.values():
            host.volumes.rows |= {name: [1] for name in volumes if host.volumes.stamps.exists(name)}

    def _containers(self):
        runs = [(host, key, run) for host in self.swarm.hosts.values() for key, run in host.engine.runs.items()]
        return [host.engine.get(key).config for host, key, run in runs if slot_of(run).startswith("shop_web.")]

    def files(self):
        entries = (entry for file in self._containers()[0].files for entry in unpack(file.content))
        return {entry.path: entry.content.decode() for entry in entries if entry.content is not None}

    def variables(self):
        return dict(line.split("=", 1) for line in self._containers()[0].env)

    def replicas(self):
        return len(self._containers())
