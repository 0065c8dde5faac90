"""`shoal service run`: a one-off task with a service's image, variables, secrets and networks."""

from __future__ import annotations

from typing import Any

import click

from shoal.cli.grammar import command, flag
from shoal.cli.project_names import service_argument
from shoal.cli.services.one_off import one_off_flags, one_off_request, run_one_off
from shoal.cli.session import connect


@command("run", "[OPTIONS] SERVICE COMMAND [ARG...]", "Run a command in a one-off task", flags_end_at_argument=True)
@one_off_flags
@flag("--with-volumes", text="Allow writing to all of the service's volumes and folders, not only to those of files")
@service_argument("name")
@click.argument("words", nargs=-1, required=True, metavar="COMMAND")
def run(name: str, words: tuple[str, ...], **given: Any) -> None:
    """Run a command, and exit with its code."""
    body = one_off_request(words, given) | {"WithVolumes": bool(given["with_volumes"])}
    run_one_off(connect(), f"/shoal/services/{name}/run", body)
