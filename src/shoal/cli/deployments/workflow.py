"""The steps of `shoal deploy` and `shoal stack deploy`, and of their plans. `policy.py` has their differences."""

from __future__ import annotations

import time
from contextlib import ExitStack

from shoal.cli.deployments import project as until_verdict
from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.deployments.plan_output import show_plan
from shoal.cli.deployments.policy import DeploymentPolicy
from shoal.cli.deployments.preparation import Request, prepare_deployment
from shoal.cli.deployments.recording import Recording
from shoal.cli.deployments.turn import turn_for
from shoal.cli.deployments.waiting import wait_for_verdict
from shoal.cli.project_names import check_is_no_service, stack_name
from shoal.cli.session import connect
from shoal.cli.stacks.files import read_project
from shoal.cli.stacks.git.checkout import paths_of, read_checkout
from shoal.cli.stacks.options import stack_options
from shoal.client.connection import DaemonUnreachable, RemoteError
from shoal.lib.json_types import Json


def plan(given: Json, name: str | None, policy: DeploymentPolicy) -> None:
    show_plan(prepare_deployment(_request(given, name, policy, is_dry_run=True)))


def deploy(given: Json, name: str | None, policy: DeploymentPolicy) -> None:
    if given["dry_run"]:
        plan(given, name, policy)
        return
    client, began_at = connect(), time.monotonic()
    request = _request(given, name, policy, is_dry_run=False)
    stack = request.stack
    with ExitStack() as held:
        try:
            turn = held.enter_context(turn_for(client, stack, given["timeout"], takes_over=bool(given["take_over"])))
        except (DaemonUnreachable, RemoteError):
            # the errors of the files come first, and need no swarm
            prepare_deployment(request)
            raise
        if policy.undoes_failure:
            until_verdict.deploy(request, turn, given, began_at)
            return
        prepared = prepare_deployment(request, will_deploy=True)
        prepared.announce()
        checkout = read_checkout(prepared.project.directory, paths_of(prepared.project))
        recording = Recording(client, turn, checkout, undoes_failure=False, awaits_verdict=policy.waits)
        prepared.write(recording)
        prepared.announce_ports()
        if policy.waits and prepared.specs:
            # if nothing was written, the verdict of the last deployment stands for this one
            number, unchanged = recording.number or turn.last_number, prepared.current.unchanged_at
            quiet = bool(given["quiet"])
            wait_for_verdict(client, stack, number, prepared.specs, unchanged, given["timeout"], quiet=quiet)


def _request(given: Json, name: str | None, policy: DeploymentPolicy, *, is_dry_run: bool) -> Request:
    options, stack = stack_options(given, policy.building, policy.login_sending), stack_name(name, given)
    if policy.refuses_losses and name is not None:
        check_is_no_service(name, read_project(given))
    consent = Consent(is_given=bool(given["accept_losses"]), refuses=policy.refuses_losses, is_dry_run=is_dry_run)
    return Request(options, stack, consent, is_stack_named=name is not None)
