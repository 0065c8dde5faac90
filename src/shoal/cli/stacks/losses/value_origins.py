"""Says which of the values that a deployment sends no commit explains, and where they come from instead."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from shoal.cli.stacks.losses.local_variables import (
    decided_in_swarm,
    meant_without_value,
    names_in_env_file,
    variable_lines,
)
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.effects.release import CONFIG, PROGRAM, SECRET, VARIABLE, ValueKey
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.model.stacks.effects import Evidence


class CheckoutFacts(NamedTuple):
    """What git and the live release say about a project's inputs.

    Attributes:
        committed_variables: those of the project whose values the commit has.
        judged_variables: those without a value that are a loss of their own, or that have never had one.
        local_payloads: the paths of those files of secrets and configs that the commit doesn't have like this.
        local_env_files: the text of each such `env_file`.
        local_compose_files: the text of each Compose file that git doesn't have at all.
        deployed_from_files: by `env_file` outside git, the variables that the live release had from there.
    """

    committed_variables: Collection[str]
    judged_variables: Collection[str]
    local_payloads: Collection[str]
    local_env_files: Mapping[str, str]
    local_compose_files: Collection[str]
    deployed_from_files: Mapping[str, Collection[str]]


def origins_by_key(project: Project, stack: Stack, facts: CheckoutFacts) -> dict[str, str]:
    origins = [*_origins_of_variables(project, stack, facts), *_origins_of_payloads(project, stack, facts)]
    for service, spec in stack.services.items():
        used = project.inputs.used_by_image.get(spec["Labels"][IMAGE_LABEL], ())
        origins.append((ValueKey(PROGRAM, service, ""), _origin_of_value(project, used, facts)))
    return {key.text: origin for key, origin in origins if origin}


def _origins_of_variables(project: Project, stack: Stack, facts: CheckoutFacts) -> Iterator[tuple[ValueKey, str]]:
    on_disk = (text for path, text in facts.local_env_files.items() if path not in project.inputs.stored_files)
    in_env_files = {name for text in on_disk for name in names_in_env_file(text)}
    in_swarm = decided_in_swarm(project) if project.inputs.stored_files else set()
    # a variable that such a file no longer has
    left_out = {name for path in facts.local_env_files for name in facts.deployed_from_files.get(path, ())}
    for service, spec in stack.services.items():
        origins = dict.fromkeys(left_out - in_env_files, str(Evidence.FROM_LOCAL_FILE))
        origins |= dict.fromkeys(origins.keys() & in_swarm, Evidence.FROM_STORED_VARIABLE)
        for line in variable_lines(spec):
            name, _, value = line.partition("=")
            used = project.inputs.used_by_line.get(line)
            if used is None and name in project.inputs.given and project.variables.get(name) == value:
                used = {name}
            is_in_override = any(name in text and value in text for text in facts.local_compose_files)
            if used:
                origins[name] = _origin_of_value(project, used, facts)
            elif is_in_override or name in in_env_files:
                origins[name] = Evidence.FROM_LOCAL_FILE
            elif name in in_swarm:
                origins[name] = Evidence.FROM_STORED_VARIABLE
        yield from ((ValueKey(VARIABLE, service, name), origin) for name, origin in origins.items())


def _origin_of_value(project: Project, used: Collection[str], facts: CheckoutFacts) -> str:
    """`used`: the project's variables of which a value is made."""
    open_names = set(used).difference(facts.committed_variables, facts.judged_variables)
    from_stored = open_names & (project.names_from_stored | meant_without_value(project))
    open_names -= from_stored
    if any(name not in project.variables for name in open_names):
        return Evidence.FROM_UNSET_VARIABLE
    if not open_names <= os.environ.keys():
        return Evidence.FROM_LOCAL_FILE
    if open_names:
        return Evidence.FROM_ENVIRONMENT
    return Evidence.FROM_STORED_VARIABLE if from_stored else ""


def _origins_of_payloads(project: Project, stack: Stack, facts: CheckoutFacts) -> Iterator[tuple[ValueKey, str]]:
    for kind in (SECRET, CONFIG):
        for key, payload in (project.values.get(f"{kind}s") or {}).items():
            if not isinstance(payload, Mapping):
                continue
            origin = ""
            if payload.get("file") in facts.local_payloads:
                origin = Evidence.FROM_LOCAL_FILE
            elif isinstance(variable := payload.get("environment"), str):
                origin = _origin_of_value(project, {variable}, facts)
            name = str(payload.get("name") or f"{stack.name}_{key}")
            yield from ((ValueKey(kind, service, name), origin) for service in ("", *stack.services))
