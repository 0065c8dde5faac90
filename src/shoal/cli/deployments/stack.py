"""How `shoal stack deploy --wait` ends: a service that fails takes no other service back."""

from __future__ import annotations

from shoal.cli.deployments.preparation import PreparedDeployment
from shoal.cli.deployments.turn import Turn
from shoal.cli.deployments.waiting import wait_for_verdict
from shoal.lib.json_types import Json


def wait_without_undo(
    plan: PreparedDeployment, turn: Turn, recorded_number: int, service_ids: dict[str, str], given: Json
) -> None:
    client, name, unchanged = plan.current.client, plan.desired.name, plan.current.unchanged_at
    quiet = bool(given["quiet"])
    # if nothing was written, the verdict of the last deployment stands for this one
    is_recorded = bool(recorded_number) or unchanged.keys() >= plan.specs.keys()
    number = recorded_number or turn.last_number
    if turn.can_undo and number and is_recorded:
        wait_for_verdict(client, name, number, plan.specs, unchanged, given["timeout"], quiet=quiet)
    else:
        from shoal.cli.deployments.earlier_managers import StackWait

        StackWait(client, name, service_ids, unchanged).run(given["timeout"], quiet=quiet)
