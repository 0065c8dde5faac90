"""Compares a stack's first push with what it runs.

Deployments trust stored variables. So a laptop's own `.env` must not become production's unnoticed by being pushed.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from shoal.cli.session import connect
from shoal.cli.stacks.files import read_project
from shoal.cli.stacks.losses.git_history import sender_id
from shoal.cli.stacks.losses.local_variables import variable_lines
from shoal.cli.stacks.objects import found_by_stack
from shoal.cli.stacks.state import read_live_release
from shoal.compose.loading.env_files import parse_env_file
from shoal.compose.loading.stored_variables import STORED, env_file_text
from shoal.core.losses.loss import deployer_of
from shoal.core.variables.changes import contradicted_names
from shoal.errors import InvalidArgument, NotFound
from shoal.lib.json_types import Json


def first_push_losses(stack: str, values: Mapping[str, str], given: Json) -> list[str]:
    services = found_by_stack(connect(), "service", stack).values()
    live_lines = [line for service in services for line in variable_lines(service["Spec"])]
    names = contradicted_names(parse_env_file(env_file_text(values), STORED, {}), live_lines)
    if not names:
        return []
    live = read_live_release(connect(), stack)
    # whoever has deployed from this folder may change the values, as with a deployment
    with suppress(InvalidArgument, NotFound):
        project = read_project({"compose_file": given["compose_file"]})
        if not given["env_file"] and live.sources is not None and live.sources.sender == sender_id(project):
            return []
    return [f"replace the live value of {name}, which {deployer_of(live)} has deployed" for name in names]
