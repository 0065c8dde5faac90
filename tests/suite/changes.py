"""Chooses the test modules that a change needs. If in doubt, it chooses more."""

from __future__ import annotations

import subprocess
from collections.abc import Collection
from pathlib import Path, PurePosixPath

import grimp

from tests.suite.source_tree import REPOSITORY, git_paths
from tests.suite.tiers import REAL_FOLDERS

# every test depends on these
FOUNDATIONS = ("pyproject.toml", "requirements", ".ci/", "scripts/test", "scripts/setup", "scripts/sweep")
# these load the modules of a package by name
LOADERS = {"shoal.cli.grammar": "shoal.cli", "shoal.api.endpoint_table": "shoal.api.endpoints"}
PLUGINS = {"tests.conftest": "tests.suite"}
# these name files without reading them
_LISTING = ("tests/suite/", "tests/conftest.py", "tests/system/stores.py")
_SWARM = ("system/cluster/", "system/services/", "system/test_upgrade", "conformance/services/")
_CONTAINERS = ("system/engine/", "system/node/", "conformance/containers/", "conformance/images/")
# Real tests start programs, so imports don't say what they run. A folder of the source needs these, and a feature
# those with its name. A folder that isn't listed, such as `model`, needs all.
REAL_TESTS = {
    "agent": (*_SWARM, "system/node/"),
    "api": ("conformance/", "system/tokens/"),
    "builder": ("conformance/images/",),
    "ca": ("system/cluster/", "system/tokens/", "system/routes/test_routes"),
    "cli": ("conformance/test_shoal_", "system/test_docs"),
    "client": ("conformance/test_shoal_", "system/fleet/", "system/tokens/"),
    "compose": ("conformance/services/test_stacks", "system/services/"),
    "core": ("conformance/services/",),
    "core/data/copies": ("system/volumes/", "system/backups/"),
    "core/standalone": ("conformance/containers/", "conformance/networks/"),
    "daemon": ("system/node/", "system/cluster/", "system/test_upgrade", "conformance/test_"),
    "dashboard": ("system/dashboard/",),
    "engine": _CONTAINERS,
    "etcd": ("system/etcd/",),
    "lab": ("system/test_lab", "system/first_hour/"),
    "language": ("conformance/test_",),
    "manager": _SWARM,
    "network": ("system/network/", "system/cluster/", "system/node/test_network", "conformance/networks/"),
    "raft": (*_SWARM, "system/node/"),
    "recipes": ("system/postgres/",),
    "compose/recipes": ("system/postgres/",),
    "rpc": _SWARM,
    "standalone": ("conformance/containers/", "conformance/networks/"),
    "store": (*_SWARM, "system/etcd/"),
}


def changed_files(since: str, root: Path = REPOSITORY) -> set[str]:
    """Return what differs from the commit at which this branch has left `since`, by default the remote's main."""
    for revision in (since,) if since else ("origin/main", "main", "HEAD"):
        done = subprocess.run(["git", "-C", root, "merge-base", revision, "HEAD"], capture_output=True, check=False)
        if done.returncode == 0:
            untracked = git_paths(root, "ls-files", "--others", "--exclude-standard")
            return untracked | git_paths(root, "diff", "--name-only", "--no-renames", done.stdout.decode().strip())
    raise SystemExit(f"--since: git doesn't know {since or 'HEAD'}: name a branch or a commit")


def module_of(path: str) -> str:
    return path.removeprefix("src/").removesuffix(".py").removesuffix("/__init__").replace("/", ".")


class Dependencies:
    """Which test modules depend on which files."""

    def __init__(self) -> None:
        files = sorted((REPOSITORY / "tests").rglob("*.py"))
        self._texts = {str(path.relative_to(REPOSITORY)): path.read_text() for path in files}
        self.tests = {name for name in self._texts if PurePosixPath(name).name.startswith("test_")}
        self._real = {name for name in self.tests if name.startswith(REAL_FOLDERS)}
        self.graph = grimp.build_graph("shoal", "tests", cache_dir=None)
        for loader, package in (LOADERS | PLUGINS).items():
            for module in self.graph.find_descendants(package) - {loader}:
                if ".test_" not in module:
                    self.graph.add_import(importer=loader, imported=module)
        for name in self.tests:
            for folder in PurePosixPath(name).parents:
                if (fixtures := f"{folder}/conftest.py") in self._texts:
                    self.graph.add_import(importer=module_of(name), imported=module_of(fixtures))

    def needed_by(self, changed: Collection[str]) -> set[str]:
        # these read the whole repository
        always = {name for name in self.tests if name.count("/") == 1} if changed else set()
        return always.union(*map(self._needed_by_file, changed))

    def _needed_by_file(self, path: str) -> set[str]:
        if path.startswith(FOUNDATIONS):
            return self.tests
        if path.startswith("src/"):
            return (self._importers(path) - self._real) | self._real_tests_of(path)
        found = self._importers(path) if path.startswith("tests/") else set()
        return found.union(*map(self._importers, self._naming(PurePosixPath(path))))

    def _importers(self, path: str) -> set[str]:
        """Data, a file that is gone and an `__init__` stand for the whole package around them."""
        is_module = path.endswith(".py") and module_of(path) in self.graph.modules
        places = (path,) if is_module else map(str, PurePosixPath(path).parents)
        module = next(filter(self.graph.modules.__contains__, map(module_of, places)), "shoal")
        affected = {module} | self.graph.find_descendants(module)
        affected |= self.graph.find_downstream_modules(module, as_package=True)
        return {name for name in self.tests if module_of(name) in affected}

    def _naming(self, path: PurePosixPath) -> list[str]:
        """Return the files of tests that name a page, an example or a program, and so may read or run it."""
        words = [path.name, f'"{module_of(str(path))}"']
        if path.parts[0] != "tests":
            words.append(f'"{path.stem}"')
        if path.parts[0] in ("examples", "packaging"):
            words += [f'"{path.parts[0]}"', f"{path.parts[0]}/"]
        texts = ((name, text) for name, text in self._texts.items() if not name.startswith(_LISTING))
        return [name for name, text in texts if any(word in text for word in words)]

    def _real_tests_of(self, path: str) -> set[str]:
        inside = path.removeprefix("src/shoal/").removesuffix(".py")
        prefixes = [each for folder, some in REAL_TESTS.items() if inside.startswith(f"{folder}/") for each in some]
        if not prefixes:
            return self._real
        listed = {name for name in self._real if name.removeprefix("tests/").startswith(tuple(prefixes))}
        words = {word.removesuffix("s") for word in inside.split("/")[1:]}
        return listed | {name for name in self._real if words & _subjects(name)}


def _subjects(test: str) -> set[str]:
    return {word.removeprefix("test_").removesuffix("s") for word in test.removesuffix(".py").split("/")[2:]}
