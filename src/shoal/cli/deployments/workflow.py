"""The steps of `shoal deploy` and `shoal stack deploy`, and of their plans: read, plan, ask, send.

`policy.py` has the differences of the two commands.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import click

from shoal.cli.deployments import project as until_verdict
from shoal.cli.deployments.asking import ask
from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.deployments.plan import make_plan
from shoal.cli.deployments.plan_output import show_plan
from shoal.cli.deployments.policy import DeploymentPolicy
from shoal.cli.deployments.reading import Draft, Request, read_draft
from shoal.cli.deployments.sending import announce_ports, lines_about_objects, send
from shoal.cli.deployments.task_warnings import new_risks
from shoal.cli.deployments.turn import Turn, turn_for
from shoal.cli.deployments.uploading import build_and_upload, name_files
from shoal.cli.deployments.waiting import wait_for_verdict
from shoal.cli.deployments.wording import unchecked_text
from shoal.cli.project_names import check_is_no_service, stack_name
from shoal.cli.services.findings import findings_about, print_findings
from shoal.cli.session import connect
from shoal.cli.stacks.files import read_project
from shoal.cli.stacks.git.checkout import Checkout, paths_of, read_checkout
from shoal.cli.stacks.options import stack_options
from shoal.cli.stacks.stored_variables import stored_variables
from shoal.client.connection import DaemonUnreachable, RemoteError
from shoal.client.parallel import in_parallel
from shoal.errors import InvalidArgument, NotFound, ShoalError
from shoal.lib.json_types import Json


def plan(given: Json, name: str | None, policy: DeploymentPolicy) -> None:
    request = _request(given, name, policy, is_dry_run=True)
    with _with_file_errors(request):
        request = request._replace(stored=stored_variables(request.stack))
    _check_name(request, given, policy)
    draft = read_draft(request)
    name_files(draft)
    show_plan(make_plan(draft, _checkout_of(draft)))


def deploy(given: Json, name: str | None, policy: DeploymentPolicy) -> None:
    if given["dry_run"]:
        plan(given, name, policy)
        return
    client, began_at = connect(), time.monotonic()
    request = _request(given, name, policy, is_dry_run=False)
    stack = request.stack
    with ExitStack() as held:
        with _with_file_errors(request):
            turn = held.enter_context(turn_for(client, stack, given["timeout"], takes_over=bool(given["take_over"])))
            # only now, since they may change while this deployment waits for another
            stored, node_name = in_parallel(
                lambda: stored_variables(stack, client=client) if turn.has_variables else None,
                lambda: client.get("/info")["Name"] if policy.undoes_failure else "",
            )
            request = request._replace(stored=stored)
        _check_name(request, given, policy)
        if policy.undoes_failure:
            until_verdict.deploy(request, turn, node_name, given, began_at)
        else:
            _deploy_stack(request, turn, given)


def _deploy_stack(request: Request, turn: Turn, given: Json) -> None:
    draft = read_draft(request)
    build_and_upload(draft)
    planned = make_plan(draft, _checkout_of(draft), turn)
    ask(planned)
    planned, number = send(planned)
    for line in lines_about_objects(planned):
        click.echo(line)
    announce_ports(planned)
    report, client, quiet = request.consent.report, draft.current.client, bool(given["quiet"])
    try:
        if request.policy.waits and planned.specs:
            # if nothing was written, the verdict of the last deployment stands for this one
            judged, unchanged = number or turn.last_number, planned.answer.unchanged
            wait_for_verdict(client, report, judged, planned.specs, unchanged, given["timeout"], quiet=quiet)
        elif number and not quiet:
            print_findings({"Risks": new_risks(report, findings_about(client, planned.specs))}, quiet=False)
    finally:
        report.store(client, number or draft.current.live.number)
    if draft.current.unchecked_images:
        raise ShoalError(unchecked_text(draft.current.unchecked_images))


def _checkout_of(draft: Draft) -> Checkout:
    return read_checkout(draft.project.directory, paths_of(draft.project))


def _request(given: Json, name: str | None, policy: DeploymentPolicy, *, is_dry_run: bool) -> Request:
    options, stack = stack_options(given, policy.building, policy.login_sending), stack_name(name, given)
    consent = Consent(given, stack, is_dry_run=is_dry_run)
    return Request(options, policy, stack, consent, is_stack_named=name is not None, is_dry_run=is_dry_run)


def _check_name(request: Request, given: Json, policy: DeploymentPolicy) -> None:
    if policy.undoes_failure and request.is_stack_named:
        check_is_no_service(request.stack, read_project(given, request.stored))


@contextmanager
def _with_file_errors(request: Request) -> Iterator[None]:
    """The errors of the files need no swarm. They come second, since the swarm may have what the files lack."""
    try:
        yield
    except (DaemonUnreachable, RemoteError) as error:
        try:
            read_draft(request)
        except (InvalidArgument, NotFound) as in_files:
            caveat = "Unless the swarm has stored variables for this stack, the files also have these mistakes:"
            raise InvalidArgument(f"{error.message}\n{caveat}\n{in_files.message}") from None
        raise
