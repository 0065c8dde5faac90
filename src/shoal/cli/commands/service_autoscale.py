"""`shoal service autoscale`: why a service has the replicas that it has."""

from __future__ import annotations

import click

from shoal.cli.grammar import command
from shoal.cli.project_names import service_argument
from shoal.cli.session import connect
from shoal.lib.safe_text import printable_line


@command("autoscale", "SERVICE", "Show why a service that scales by load has its number of replicas")
@service_argument("name")
def autoscale(name: str) -> None:
    """Print the leader's present reasoning, and the last step."""
    client = connect()
    found = client.get(f"/shoal/services/{client.get(f'/services/{name}')['ID']}/autoscale")
    click.echo(f"Replicas:   {found['Replicas']} (from {found['Minimum']} to {found['Maximum']})")
    click.echo(f"Now:        {printable_line(found['Reason'] or 'the first measurements are awaited')}")
    click.echo(f"Last step:  {printable_line(found['LastStep'] or 'none')}")
