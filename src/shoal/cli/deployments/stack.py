"""The steps of `shoal stack deploy`.

As with Docker, it ends once everything is written, unless it is asked to wait. A write that is refused is undone with
those before it, but a service that fails afterwards takes no other service back.
"""

from __future__ import annotations

from contextlib import ExitStack

from shoal.cli.deployments.plan_output import show_plan
from shoal.cli.deployments.preparation import prepare_deployment
from shoal.cli.deployments.recording import Recording
from shoal.cli.deployments.turn import turn_for
from shoal.cli.deployments.waiting import wait_for_verdict
from shoal.cli.session import connect
from shoal.cli.stacks.checkout import paths_of, read_checkout
from shoal.cli.stacks.options import stack_options
from shoal.client.connection import DaemonUnreachable, RemoteError
from shoal.lib.json_types import Json


def deploy_stack(given: Json, name: str) -> None:
    options = stack_options(given)
    if given["dry_run"]:
        show_plan(prepare_deployment(options, name))
        return
    client, quiet = connect(), bool(given["quiet"])
    waits = bool(given["wait"]) or given["detach"] is False
    with ExitStack() as held:
        try:
            turn = held.enter_context(turn_for(client, name, given["timeout"], takes_over=bool(given["take_over"])))
        except (DaemonUnreachable, RemoteError):
            # the errors of the files come first, and need no swarm
            prepare_deployment(options, name)
            raise
        plan = prepare_deployment(options, name, will_deploy=True)
        plan.announce()
        checkout = read_checkout(plan.project.directory, paths_of(plan.project))
        recording = Recording(client, turn, checkout, undoes_failure=False, awaits_verdict=waits)
        service_ids = plan.write(recording)
        plan.announce_ports()
        if not waits or not plan.specs:
            return
        unchanged = plan.current.unchanged_at
        # if nothing was written, the verdict of the last deployment stands for this one
        is_recorded = bool(recording.number) or unchanged.keys() >= plan.specs.keys()
        number = recording.number or turn.last_number
        if turn.can_undo and number and is_recorded:
            wait_for_verdict(client, name, number, plan.specs, unchanged, given["timeout"], quiet=quiet)
        else:
            from shoal.cli.deployments.earlier_managers import StackWait

            StackWait(client, name, service_ids, unchanged).run(given["timeout"], quiet=quiet)
