"""Keeps a checkout that lacks its `.env` from emptying the variables of production."""

from __future__ import annotations

from collections.abc import Collection

import click

from shoal.cli.stacks.state import CurrentStack
from shoal.compose.loading.inputs import Inputs
from shoal.compose.stack import Stack
from shoal.errors import InvalidArgument
from shoal.lib.json_types import ReadOnlyJson


def check_variables(inputs: Inputs, deployed: Collection[str], current: CurrentStack, stack: Stack) -> None:
    """`deployed`: the inputs of the last deployment. Raises InvalidArgument."""
    present = current.by_kind["service"]
    pairs = ((_lines(present[name]["Spec"]), _lines(spec)) for name, spec in stack.services.items() if name in present)
    if lost := inputs.lost(deployed, pairs):
        raise InvalidArgument("\n".join(["nothing was deployed:", *map(_refusal, lost)]))
    for name in sorted(inputs.defaulted.intersection(deployed)):
        click.echo(f"warning: the last deployment had a value for {name}; this one uses the file's default", err=True)


def _lines(spec: ReadOnlyJson) -> list[str]:
    return list(spec["TaskTemplate"]["ContainerSpec"].get("Env") or ())


def _refusal(name: str) -> str:
    if "/" in name:
        return f"the last deployment had the file {name}, which is missing here: fetch it, or create an empty one"
    return f"{name} has a value in production, and none here: set it in .env, or write {name}= there to empty it"
