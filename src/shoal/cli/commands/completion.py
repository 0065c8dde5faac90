"""`shoal completion`: prints the scripts by which shells complete commands, flags and names."""

from __future__ import annotations

import click

from shoal.cli.completion_scripts import make_script
from shoal.cli.grammar import command


@command("completion", "SHELL", "Print a shell's script for completing commands, flags and names")
@click.argument("shell", metavar="SHELL")
def completion(shell: str) -> None:
    """Print a shell's completion script."""
    click.echo(make_script(shell))
