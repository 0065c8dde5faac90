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

from shoal.cli.stacks.losses.local_files import on_disk
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.builds import ImageBuild
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.losses.variables import LocalVariables
from shoal.lib.json_types import ReadOnlyJson
from shoal.lib.user_text import lenient_text

# It also matches some lines of a value that spans several. So only names that the project uses may be stored.
_NAME = re.compile(r"^[\ufeff \t]*(?:export[ \t]+)?([\w.\-\[\]]+)[ \t]*(?:[=:]|\r?$)", re.MULTILINE)
_NAME_WITHOUT_VALUE = re.compile(r"^[ \t]*(?:export[ \t]+)?([\w.\-\[\]]+)[ \t]*\r?$", re.MULTILINE)
# they describe the network of whoever builds, and no image keeps them
_PROXY_ARGUMENTS = frozenset({"http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "all_proxy"})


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
    defaults = {name: inputs.defaulted[name] for name in inputs.defaulted.keys() - unused}
    # for each service that exists: its environment as it is deployed, and as the files have it
    pairs, environments = [], []
    for name, spec in stack.services.items():
        if name in present:
            deployed, desired = variable_lines(present[name]["Spec"]), variable_lines(spec)
            pairs.append((deployed, desired))
            environments.append((_values(deployed), _values(desired)))
    return LocalVariables(
        unset=set(inputs.missing) - unused,
        defaulted={name for name, values in defaults.items() if values != _live_values(name, environments)},
        empty={name for name in inputs.empty - unused if "/" not in name},
        shortened=inputs.shortened(pairs),
        given=inputs.given,
    )


def _live_values(name: str, environments: Iterable[tuple[Mapping[str, str], Mapping[str, str]]]) -> set[str]:
    """A commit may make production's value the default."""
    return {present[name] for present, _ in environments if name in present}


def decided_in_swarm(project: Project) -> set[str]:
    """Return the variables that are stored for the stack, or that somebody has removed there."""
    stored = project.stored
    return set() if stored is None else {each.name for each in (*stored.variables, *stored.removed)}


def meant_without_value(project: Project) -> set[str]:
    """Return those that are stored empty, or removed in favour of a default. One that leaves a gap is still a loss."""
    overridden = (project.variables.keys() & decided_in_swarm(project)) - project.names_from_stored
    return decided_in_swarm(project) - overridden - set(project.inputs.missing)


def names_in_env_file(text: str) -> set[str]:
    return set(_NAME.findall(text))


def variables_by_file(stack: Stack, env_file_texts: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    """Return the variables that services get from each of these files."""
    used = {name for spec in stack.services.values() for name, value in _values(variable_lines(spec)).items() if value}
    return {path: tuple(sorted(used & names_in_env_file(text))) for path, text in env_file_texts.items()}


def variables_without_value(project: Project, stack: Stack) -> tuple[str, ...]:
    """Return those that the next comparison may ask about.

    Other names may be parts of values: what follows the dollar sign in `PASSWORD=ab$cd`, or a line of a private key.
    """
    inputs = project.inputs
    in_environments = {line for spec in stack.services.values() for line in variable_lines(spec) if "=" not in line}
    known = inputs.given.union(in_environments, *inputs.gaps.values())
    missing = [name for name in inputs.missing if name in known or "/" in name]
    return tuple(sorted({*missing, *inputs.defaulted}))


def committed_variables(project: Project, files: Collection[str], committed: Collection[str]) -> tuple[str, ...]:
    """Return the variables whose values the commit has. `files`: all that the project has read."""
    in_git, elsewhere = set[str](), {*os.environ, *project.names_from_stored}
    for name in files:
        if posixpath.splitext(name)[1] in (".yaml", ".yml") or name in project.chosen_files:
            continue
        file = on_disk(project, name)
        if not file.is_file():
            # a pipe can't be read again, and may have set any of them
            elsewhere |= project.inputs.given
            continue
        variables = _NAME.findall(lenient_text(file.read_bytes()))
        if name in committed:
            in_git.update(variables)
        else:
            elsewhere.update(variables)
    return tuple(sorted((project.inputs.given & in_git) - elsewhere))


def variable_lines(spec: ReadOnlyJson) -> list[str]:
    return list(spec["TaskTemplate"]["ContainerSpec"].get("Env") or ())


def _values(lines: list[str]) -> dict[str, str]:
    return dict(line.partition("=")[::2] for line in lines)
