"""Has Compose and Shoal read the same project, and lists what tasks and builders would get differently.

`docker compose config` prints one flat file without variables. Shoal's conversion turns that into specs, bypassing
the loader, and they are compared with the specs that Shoal makes of the original files. Variables are taken straight
from Compose's output. `docker compose build --print` shows what its builder would be sent.
"""

from __future__ import annotations

import contextlib
import json
import os
import posixpath
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import yaml

from shoal.cli.stacks.files import load_project, read_file
from shoal.compose.builds import ImageBuild, image_builds
from shoal.compose.loading.documents import Map, Position, Seq
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack, make_stack
from shoal.errors import ShoalError
from shoal.language.values import parse_bytes
from tests.property.real_compose.projects import Sample

# not the one in PATH, which may be years older
_INSTALLED = shutil.which("docker-compose", path=Path(__file__).parents[3] / ".cache/compose/bin")
COMPOSE = os.environ.get("COMPOSE_PEER") or _INSTALLED
# Compose prints a build only if buildx seems to be installed. It asks for the version, and runs nothing else.
_BUILDX = """#!/bin/sh\necho '{"SchemaVersion": "0.1.0", "Vendor": "test", "Version": "v0.99.0"}'\n"""
ONLY_COMPOSE_REFUSES, ONLY_SHOAL_REFUSES = "only Compose refuses", "only Shoal refuses"


class Difference(NamedTuple):
    path: str
    compose: Any
    shoal: Any


class Refused(Exception):
    pass


class Judge:
    """Keeps its files in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder.resolve()
        buildx = self._folder / "docker/cli-plugins/docker-buildx"
        buildx.parent.mkdir(parents=True)
        buildx.write_text(_BUILDX)
        buildx.chmod(0o755)
        self.compared_projects = self.compared_builds = 0

    def differences(self, sample: Sample) -> list[Difference]:
        root = self._folder / "shop"
        shutil.rmtree(root, ignore_errors=True)
        sample.write(root)
        return self.differences_in(root, sample)

    def differences_in(self, root: Path, sample: Sample) -> list[Difference]:
        """Like `differences`, for files that are in `root` already."""
        environment = {
            "HOME": f"{self._folder}/home",
            "DOCKER_CONFIG": f"{self._folder}/docker",
            # nothing listens here, so no engine is ever asked
            "DOCKER_HOST": f"unix://{self._folder}/none.sock",
            **sample.environment,
        }
        with contextlib.chdir(root / sample.start_folder), mock.patch.dict(os.environ, environment, clear=True):
            return self._compare(sample)

    def _compare(self, sample: Sample) -> list[Difference]:
        try:
            flat = yaml.load(_compose(sample, "--all-resources", "config").replace("$$", "$"), yaml.CSafeLoader)
        except Refused as refusal:
            with contextlib.suppress(ShoalError):
                _read_by_shoal(sample, "shop")
                return [Difference(ONLY_COMPOSE_REFUSES, str(refusal), None)]
            return []
        try:
            project, stack, builds = _read_by_shoal(sample, flat["name"])
        except ShoalError as error:
            return [Difference(ONLY_SHOAL_REFUSES, None, error.message)]
        self.compared_projects += 1
        try:
            flat_project = Project(name=flat["name"], values=_as_loaded(flat), variables=project.variables)
            expected = _stack_view(make_stack(flat_project, flat["name"], read_file))
        except ShoalError as error:
            return [Difference("Compose's result is refused", error.message, None)]
        found = _stack_view(stack)
        for name, service in (flat.get("services") or {}).items():
            expected["services"][f"{flat['name']}_{name}"]["Env"] = service.get("environment")
        expected["name"], found["name"] = flat["name"], project.name_in_files
        if builds or any("build" in service for service in (flat.get("services") or {}).values()):
            with contextlib.suppress(Refused):
                targets = json.loads(_compose(sample, "build", "--print"))["target"]
                expected["builds"] = {name: _target_view(target) for name, target in targets.items()}
                found["builds"] = {build.service: _build_view(build) for build in builds}
                self.compared_builds += len(targets)
        return list(_differences("", expected, found))


def compose_version() -> str:
    return _compose(Sample({}), "version", "--short").strip()


def _compose(sample: Sample, *words: str) -> str:
    options = (("--file", sample.named_files), ("--env-file", sample.env_files), ("--profile", sample.profiles))
    flags = [f"{flag}={value}" for flag, values in options for value in values]
    done = subprocess.run([COMPOSE, *flags, *words], capture_output=True, text=True, check=False, timeout=60)
    if done.returncode:
        lines = [line for line in done.stderr.splitlines() if "level=warning" not in line]
        raise Refused(" ".join(lines[:2]))
    return done.stdout


def _read_by_shoal(sample: Sample, name: str) -> tuple[Project, Stack, tuple[ImageBuild, ...]]:
    project = load_project(sample.named_files, sample.env_files, sample.profiles)
    return project, make_stack(project, name, read_file), image_builds(project, name)


def _as_loaded(value: Any) -> Any:
    if isinstance(value, dict):
        return Map({key: _as_loaded(inner) for key, inner in value.items()})
    if isinstance(value, list):
        return Seq([_as_loaded(inner) for inner in value], [Position()] * len(value))
    return value


def _stack_view(stack: Stack) -> dict[str, Any]:
    kinds = ("networks", "secrets", "configs")
    view = {kind: getattr(stack, kind) for kind in kinds}
    for network in stack.networks.values():
        network.setdefault("IPAM", {"Driver": "default"})
    view["external"] = {kind: sorted(getattr(stack, f"external_{kind}")) for kind in (*kinds, "volumes")}
    return view | {"services": {name: _service_view(spec) for name, spec in stack.services.items()}}


def _service_view(spec: dict[str, Any]) -> dict[str, Any]:
    """Give one form to what means the same for a task."""
    template = spec.pop("TaskTemplate")
    container = template.pop("ContainerSpec")
    labels = spec.pop("Labels")
    view = {**spec, **template, **container, "ServiceLabels": labels}
    view["Env"] = _as_mapping(container.get("Env", ()))
    view["Hosts"] = sorted(set(container.get("Hosts", ())))
    view["Mounts"] = {posixpath.normpath(mount.pop("Target")): mount for mount in container.get("Mounts", ())}
    for mount in view["Mounts"].values():
        mount["Source"] = posixpath.normpath(mount.get("Source", ""))
    for kind, folder in (("Secrets", "/run/secrets"), ("Configs", "/")):
        view[kind] = {posixpath.join(folder, used["File"].pop("Name")): used for used in container.get(kind, ())}
    if "shoal.shm-size" in labels:
        labels["shoal.shm-size"] = parse_bytes(labels["shoal.shm-size"])
    if "shoal.devices" in labels:
        labels["shoal.devices"] = [_whole_device(device) for device in labels["shoal.devices"].split(",")]
    return view


def _whole_device(text: str) -> list[str]:
    source, *rest = text.split(":")
    return [source, *rest, *[source, "rwm"][len(rest) :]]


def _as_mapping(lines: Any, sign: str = "=") -> dict[str, str | None]:
    parts = (line.partition(sign) for line in lines)
    return {name: value if has_value else None for name, has_value, value in parts}


def _target_view(target: dict[str, Any]) -> dict[str, Any]:
    labels = target.get("labels", {})
    view = {key: value for key, value in target.items() if key != "output"}
    view["labels"] = {name: value for name, value in labels.items() if not name.startswith("com.docker.compose.")}
    view["tags"] = sorted(set(target["tags"]))
    view["ssh"] = sorted(text.removesuffix("=") for text in target.get("ssh", ()))
    view["secret"] = sorted(
        {text.replace(",type=env", "").replace(",type=file", "") for text in view.get("secret", ())}
    )
    view["platforms"] = sorted(set(target.get("platforms", ())))
    view["shm-size"] = int(target.get("shm-size", 0)) or None
    view["dockerfile"] = target.get("dockerfile", "").removeprefix(f"{target['context']}/")
    return view


def _build_view(build: ImageBuild) -> dict[str, Any]:
    """Return the flags of `docker build` by the names that `buildx bake` has for them."""
    flags = build.flags()
    arguments = _as_mapping(flags.get("--build-arg", ()))
    dockerfile = flags.get("--file", ["Dockerfile"])[0]
    return {
        "context": build.context,
        "dockerfile": "" if build.dockerfile else posixpath.normpath(dockerfile.removeprefix(f"{build.context}/")),
        "dockerfile-inline": build.dockerfile or None,
        "args": {name: os.environ.get(name) if value is None else value for name, value in arguments.items()},
        "labels": _as_mapping(flags.get("--label", ())),
        "contexts": _as_mapping(flags.get("--build-context", ())),
        "extra-hosts": _as_mapping(flags.get("--add-host", ()), ":"),
        "tags": sorted(set(flags["--tag"])),
        "ssh": sorted(flags.get("--ssh", ())),
        "secret": sorted(set(flags.get("--secret", ()))),
        "platforms": sorted({name for text in flags.get("--platform", ()) for name in text.split(",")}),
        "shm-size": parse_bytes(flags["--shm-size"][0]) if "--shm-size" in flags else None,
        **{key: flags.get(f"--{key}") for key in ("cache-from", "cache-to", "no-cache-filter")},
        **{key: flags.get(f"--{key}", [None])[0] for key in ("target", "network")},
        **{key: f"--{key}" in flags for key in ("pull", "no-cache")},
    }


def _differences(path: str, expected: Any, found: Any) -> Iterator[Difference]:
    is_whole_object = path.count("/") == 2 and (expected is None) != (found is None) and path.startswith("/services")
    if is_whole_object:
        yield Difference(path, expected and "exists", found and "exists")
    elif isinstance(expected or {}, dict) and isinstance(found or {}, dict) and (expected or found):
        expected, found = expected or {}, found or {}
        for key in sorted(expected.keys() | found.keys()):
            yield from _differences(f"{path}/{key}", expected.get(key), found.get(key))
    elif _unless_empty(expected) != _unless_empty(found):
        yield Difference(path, expected, found)


def _unless_empty(value: Any) -> Any:
    """Compose leaves out what is false or empty. An empty text is a value, as that of a variable."""
    return None if value is False or value in ([], {}) else value
