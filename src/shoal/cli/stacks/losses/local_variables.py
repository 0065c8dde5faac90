"""Finds out where the variables of a project come from in this checkout. It keeps their names, and no values.

With `${SMTP_HOST:-localhost}`, a checkout that lacks the variable loads without an error, and production stops sending
mail. So it matters which variables are unset, empty or at their defaults here, and whether git has the files that set
the others.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from shoal.cli.stacks.checkout import ask_git
from shoal.cli.stacks.losses.local_files import on_disk
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.builds import ImageBuild
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.losses.variables import LocalVariables
from shoal.lib.json_types import ReadOnlyJson

# It also matches some lines of a value that spans several. So only names that the project uses may be stored.
_NAME = re.compile(r"^[\ufeff \t]*(?:export[ \t]+)?([\w.\-\[\]]+)[ \t]*(?:[=:]|\r?$)", re.MULTILINE)
_NAME_WITHOUT_VALUE = re.compile(r"^[ \t]*(?:export[ \t]+)?([\w.\-\[\]]+)[ \t]*\r?$", re.MULTILINE)
# they describe the network of whoever builds, and no image keeps them
_PROXY_ARGUMENTS = frozenset({"http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "all_proxy"})
_TEMPLATE_ENDINGS = (".example", ".sample", ".template", ".dist")


def payload_sources(project: Project, key: str) -> Iterator[str]:
    """Yield the `file` or the `environment` of each secret and config."""
    for section in ("secrets", "configs"):
        for payload in (project.values.get(section) or {}).values():
            if isinstance(payload, Mapping) and isinstance(payload.get(key), str):
                yield payload[key]


def _passed_through(project: Project, builds: Iterable[ImageBuild]) -> Iterator[str]:
    """Yield the variables that the project takes by their name alone, and that the loader doesn't note."""
    yield from payload_sources(project, "environment")
    for text in project.inputs.env_file_texts.values():
        yield from _NAME_WITHOUT_VALUE.findall(text)
    for build in builds:
        arguments = build.flags().get("--build-arg", ())
        yield from (word for word in arguments if "=" not in word and word.lower() not in _PROXY_ARGUMENTS)


def read_variables(
    project: Project,
    stack: Stack,
    current: CurrentStack,
    builds: Iterable[ImageBuild],
    unused_among: Callable[[set[str]], set[str]],
) -> LocalVariables:
    """`unused_among` returns those of some variables that make no difference to the loaded project."""
    inputs, present = project.inputs, current.by_kind["service"]
    passed_through = set(_passed_through(project, builds))
    for name in passed_through:
        inputs.note(name, project.variables.get(name))
    without_value = {name for name in (*inputs.missing, *inputs.defaulted, *inputs.empty) if "/" not in name}
    unused = unused_among(without_value - passed_through)
    empty = inputs.empty - unused
    defaults = {name: inputs.defaulted[name] for name in inputs.defaulted.keys() - unused}
    # for each service that exists: its environment as it is deployed, and as the files have it
    pairs, environments = [], []
    for name, spec in stack.services.items():
        if name in present:
            deployed, desired = _lines(present[name]["Spec"]), _lines(spec)
            pairs.append((deployed, desired))
            environments.append((_values(deployed), _values(desired)))
    return LocalVariables(
        unset=set(inputs.missing) - unused,
        defaulted={name for name, values in defaults.items() if values != _live_values(name, environments)},
        # GitHub Actions sets a missing secret to that
        emptied={name for name in empty if os.environ.get(name) == ""},
        shortened=inputs.shortened(pairs),
        names_by_file={path: set(_NAME.findall(text)) for path, text in inputs.env_file_texts.items()},
        environments=environments,
        empty_in_files={name for name in empty if "/" not in name and os.environ.get(name) != ""},
        given=inputs.given,
        defaults=defaults,
    )


def _live_values(name: str, environments: Iterable[tuple[Mapping[str, str], Mapping[str, str]]]) -> set[str]:
    """A commit may make production's value the default."""
    return {present[name] for present, _ in environments if name in present}


def variables_by_file(stack: Stack, here: LocalVariables, committed: Collection[str]) -> dict[str, tuple[str, ...]]:
    """Return the variables that services get from each `env_file` which isn't in git."""
    used = {name for spec in stack.services.values() for name, value in _values(_lines(spec)).items() if value}
    by_file = {}
    for path, names in here.names_by_file.items():
        if path.removeprefix("./") not in committed:
            by_file[path] = tuple(sorted(used.intersection(names)))
    return by_file


def variables_without_value(project: Project, stack: Stack) -> tuple[str, ...]:
    """Return those that the next comparison may ask about.

    Other names may be parts of values: what follows the dollar sign in `PASSWORD=ab$cd`, or a line of a private key.
    """
    inputs = project.inputs
    in_environments = {line for spec in stack.services.values() for line in _lines(spec) if "=" not in line}
    known = inputs.given.union(in_environments, *inputs.gaps.values())
    missing = [name for name in inputs.missing if name in known or "/" in name]
    return tuple(sorted({*missing, *inputs.defaulted}))


def template_variables(project: Project) -> set[str] | None:
    """Return the names in the committed templates beside the services' env files; None if there is no template."""
    texts = []
    folders = {on_disk(project, path).parent.resolve() for path in project.inputs.env_file_texts}
    for folder in folders:
        committed = (ask_git(folder, "ls-tree", "-z", "--name-only", "HEAD") or "").split("\0")
        for name in committed:
            if "env" in name and name.endswith(_TEMPLATE_ENDINGS):
                texts.append(ask_git(folder, "cat-file", "blob", f"HEAD:./{name}") or "")
    if not texts:
        return None
    names = set()
    for line in "\n".join(texts).split("\n"):
        # a line that has become a comment is still a setting
        names.update(_NAME.findall(line.lstrip("# ")))
    return names


def committed_variables(project: Project, files: Collection[str], committed: Collection[str]) -> tuple[str, ...]:
    """Return the variables whose values the commit has. `files`: all that the project has read."""
    in_git, elsewhere = set[str](), set(os.environ)
    for name in files:
        if posixpath.splitext(name)[1] in (".yaml", ".yml") or name in project.chosen_files:
            continue
        file = on_disk(project, name)
        if not file.is_file():
            # a pipe can't be read again, and may have set any of them
            elsewhere |= project.inputs.given
            continue
        variables = _NAME.findall(file.read_text(errors="replace"))
        if name in committed:
            in_git.update(variables)
        else:
            elsewhere.update(variables)
    return tuple(sorted((project.inputs.given & in_git) - elsewhere))


def _lines(spec: ReadOnlyJson) -> list[str]:
    return list(spec["TaskTemplate"]["ContainerSpec"].get("Env") or ())


def _values(lines: list[str]) -> dict[str, str]:
    return dict(line.partition("=")[::2] for line in lines)
