"""Makes a random project from a seed: overrides, `extends`, `include`, tags, profiles, env files and other folders."""

from __future__ import annotations

import posixpath
from random import Random
from typing import Any

from tests.property.real_compose.projects import Sample
from tests.property.real_compose.spellings import OBJECTS, PROFILES, SERVICE, dependencies, maybe_tagged, overriding

# a service depends only on later ones, so there is no cycle
SERVICES = ("web", "api", "db")
FOLDERS = (".", "part", "part/inner", "lib")
_OFTEN = ("build", "environment", "env_file", "volumes", "ports", "depends_on")
_SUBJECTS = (*SERVICE, "depends_on", "links")


def generate(seed: int) -> Sample:
    return _Generator(Random(seed)).sample()


class _Generator:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._files: dict[str, Any] = {}
        # the files of one project speak of the same few keys, or they would seldom meet
        self._keys = list(dict.fromkeys([*random.sample(_SUBJECTS, 4), *random.sample(_OFTEN, 2)]))
        self._section = random.choice(list(OBJECTS))

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def sample(self) -> Sample:
        random = self._random
        for folder in FOLDERS:
            self._add_plain_files(folder)
        self._add_file("compose.yaml", ".", depth=0, is_first=True)
        environment = {"FROM_SHELL": "shell"}
        named, start_folder = [], "."
        if self._chance(0.35):
            if self._chance(0.7):
                self._add_file("compose.override.yaml", ".", depth=0)
            start_folder = random.choice(FOLDERS)
        else:
            overrides = random.sample(["live.yaml", "more.yaml", "lib/other.yaml"], random.randint(0, 2))
            for path in overrides:
                self._add_file(path, ".", depth=0)
            named = ["compose.yaml", *overrides]
            if self._chance(0.15):
                environment["COMPOSE_FILE"], named = ":".join(named), []
        if self._chance(0.1):
            environment["COMPOSE_PROFILES"] = random.choice(PROFILES)
        env_files = random.sample(["a.env", "b.env"], random.randint(1, 2)) if self._chance(0.1) else []
        profiles = random.choice([[], [], ["dev"], ["live"], ["dev", "live"], ["*"]])
        return Sample(self._files, named, env_files, profiles, environment, start_folder)

    def _add_plain_files(self, folder: str) -> None:
        word = posixpath.basename(folder).replace(".", "top")
        lines = {
            "a.env": [f"A=a-{word}", "B=${A}-$FROM_DOTENV", f"export C='a $A {word}'", "FROM_SHELL"],
            "b.env": [f'A="b {word}" # note', f"C=b-{word}", "D=${OF_FOLDER:-none}-${B:-none}"],
            "raw.env": [f'A="raw $A {word}"'],
            "a.labels": [f"l.one=a-{word}", "l.file=a"],
            "b.labels": [f"l.two=b-{word}", "l.file=b"],
            "key.txt": [f"key of {word}"],
        }
        if self._chance(0.7):
            lines[".env"] = [f"FROM_DOTENV=dotenv-{word}", "FROM_SHELL=hidden"]
            lines[".env"] += [f"OF_FOLDER={word}"] if self._chance(0.5) else []
            lines[".env"] += ["COMPOSE_PROFILES=dev"] if self._chance(0.3) else []
        self._files |= {posixpath.normpath(f"{folder}/{name}"): content for name, content in lines.items()}

    def _add_file(self, path: str, project_folder: str, depth: int, *, is_first: bool = False) -> None:
        documents = [self._document(project_folder, depth, is_first=is_first)]
        if self._chance(0.12):
            documents.append(self._document(project_folder, depth, is_first=False))
        self._files[path] = documents

    def _new_path(self, kind: str) -> str:
        path = posixpath.normpath(f"{self._random.choice(FOLDERS)}/{kind}-{len(self._files)}.yaml")
        self._files[path] = []
        return path

    def _document(self, project_folder: str, depth: int, *, is_first: bool) -> dict[str, Any]:
        random = self._random
        document: dict[str, Any] = {}
        if depth < 2 and self._chance(0.3 if is_first else 0.08):
            document["include"] = [self._include(project_folder, depth) for _ in range(random.choice([1, 1, 2]))]
        is_root = is_first and depth == 0
        names = SERVICES if is_root else sorted(random.sample(SERVICES, random.randint(1, 2)), key=SERVICES.index)
        # an included file has defined db
        visible = [*names, "db"] if "include" in document else list(names)
        if is_first and depth:
            names = list(dict.fromkeys([*names, "db"]))
        services = {name: self._service(name, visible, project_folder) for name in names}
        for name, service in services.items():
            if is_first and "image" not in service:
                service["image"] = "app"
            elif not is_first and self._chance(0.03):
                services[name] = overriding({**service, "image": "other"})
        if is_root and "include" in document and self._chance(0.5):
            del services["db"]
        document["services"] = services
        for section, spellings in OBJECTS.items():
            is_used = section in (*self._keys, self._section) or (section == "secrets" and "build" in self._keys)
            if is_used and (is_root or self._chance(0.4)):
                document[section] = {name: spell(random) for name, spell in spellings.items()}
        if self._chance(0.1):
            document["name"] = random.choice(["store", "store-${FROM_SHELL}"])
        return document

    def _include(self, project_folder: str, depth: int) -> Any:
        path = self._new_path("included")
        written = posixpath.relpath(path, project_folder)
        own_folder = posixpath.dirname(path) or "."
        if self._chance(0.6):
            self._add_file(path, own_folder, depth + 1, is_first=True)
            return written
        entry: dict[str, Any] = {"path": written}
        # Compose looks for these two from the current folder if the including file is itself included
        if depth == 0 and self._chance(0.4):
            entry["project_directory"] = own_folder = self._random.choice(FOLDERS)
        if depth == 0 and self._chance(0.4):
            entry["env_file"] = self._random.choice(["a.env", ["lib/a.env", "b.env"]])
        self._add_file(path, own_folder, depth + 1, is_first=True)
        if self._chance(0.4):
            override = self._new_path("override")
            self._add_file(override, own_folder, depth + 1)
            entry["path"] = [written, posixpath.relpath(override, project_folder)]
        return entry

    def _service(self, name: str, visible: list[str], project_folder: str) -> dict[str, Any]:
        random = self._random
        later = list(SERVICES[SERVICES.index(name) + 1 :])
        service = self._settings(later)
        bases = [other for other in later if other in visible]
        if bases and self._chance(0.2):
            base = random.choice(bases)
            service["extends"] = random.choice([base, {"service": base}])
        elif self._chance(0.15):
            service["extends"] = self._base_in_other_file(later, project_folder)
        return service

    def _base_in_other_file(self, later: list[str], folder: str) -> dict[str, str]:
        path = self._new_path("base")
        services = {"base": self._settings(later)}
        if self._chance(0.2):
            services["root"] = self._settings(later)
            services["base"]["extends"] = "root"
        elif self._chance(0.2):
            services["base"]["extends"] = self._base_in_other_file(later, posixpath.dirname(path) or ".")
        self._files[path] = [{"services": services}]
        return {"file": posixpath.relpath(path, folder), "service": "base"}

    def _settings(self, later: list[str]) -> dict[str, Any]:
        random = self._random
        settings = {}
        for key in (key for key in self._keys if self._chance(0.5)):
            if key == "image":
                settings[key] = SERVICE[key](random)
            elif key in SERVICE:
                settings[key] = maybe_tagged(SERVICE[key](random), random, share=0.16)
            elif later and key == "depends_on":
                settings[key] = maybe_tagged(dependencies(later, random), random, share=0.16)
            elif later:
                settings[key] = [random.choice(later) + random.choice(["", ":alias"])]
        if "memswap_limit" in settings:
            settings["mem_limit"] = "64m"
        return settings
