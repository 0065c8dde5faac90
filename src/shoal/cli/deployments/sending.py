"""The last step of a deployment: has the leader write the release, all of it or nothing."""

from __future__ import annotations

from collections.abc import Iterator
from http import HTTPStatus
from typing import NamedTuple

import click
import msgspec

from shoal.cli.deployments.asking import ask
from shoal.cli.deployments.outages import despite_outages, is_outage
from shoal.cli.deployments.plan import Plan, release_path
from shoal.cli.deployments.ports import opened_ports
from shoal.client.connection import DaemonUnreachable, RemoteError
from shoal.compose.plan import CREATE, REMOVE
from shoal.errors import ShoalError
from shoal.model.base import replace
from shoal.model.releases import WrittenRelease

MAX_ATTEMPTS = 3


class Sent(NamedTuple):
    """`plan`: the one that was written. `number`: of the deployment; 0 if there was nothing to record."""

    plan: Plan
    number: int


def send(plan: Plan) -> Sent:
    """If the stack has changed since its plan, the new effects are shown and asked about. Raises ShoalError."""
    for _ in range(MAX_ATTEMPTS - 1):
        try:
            return Sent(plan, _write(plan))
        except RemoteError as error:
            if error.http_status != HTTPStatus.CONFLICT:
                raise
            shown, plan = plan, plan.renewed()
            if plan.answer.effects == shown.answer.effects:
                raise
        click.echo(f"Stack {plan.draft.desired.name} has changed meanwhile, and with it the plan.", err=True)
        ask(plan)
    return Sent(plan, _write(plan))


def _write(plan: Plan) -> int:
    """The leader knows a release that it has written, so it can be sent again after an election."""
    stack, client = plan.draft.desired.name, plan.draft.current.client
    body = msgspec.json.encode(replace(plan.release, shown_effects=plan.answer.effects))
    try:
        answer = despite_outages(lambda: client.post(release_path(stack), body))
    except (DaemonUnreachable, RemoteError) as error:
        if not is_outage(error):
            raise
        doubt = f"the swarm has all of this release or none of it; `shoal stack history {stack}` shows which"
        raise ShoalError(f"{error.message}\n{doubt}") from error
    return msgspec.convert(answer, WrittenRelease).number


def lines_about_objects(plan: Plan) -> Iterator[str]:
    """Yield what `docker stack deploy` prints."""
    present = plan.draft.current.by_kind["service"]
    for change in plan.changes:
        name = change.name
        if change.action == REMOVE:
            yield f"Removing service {name}"
        elif change.action == CREATE:
            yield f"Creating {change.kind} {name}"
        elif change.kind == "service" and name in plan.answer.unchanged:
            yield f"Keeping service {name}"
        elif change.kind == "service" and name in present and not change.is_outside:
            yield f"Updating service {name} (id: {present[name]['ID']})"


def announce_ports(plan: Plan) -> None:
    for phrase in opened_ports(plan.draft.current, plan.draft.desired):
        click.echo(f"Publishing {phrase}")
