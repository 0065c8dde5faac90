"""The steps of `shoal deploy`."""

from __future__ import annotations

import io
import time
from collections.abc import Sequence
from contextlib import redirect_stdout, suppress
from functools import partial

import click

from shoal.cli.deployments import wording
from shoal.cli.deployments.board import DONE, FAILED, Board, LastLine, Row, say
from shoal.cli.deployments.following import follow
from shoal.cli.project_names import check_is_no_service, stack_name
from shoal.cli.services.findings import findings_about, print_findings
from shoal.cli.session import connect
from shoal.cli.stacks.build_images import build_images
from shoal.cli.stacks.files import read_project
from shoal.cli.stacks.history.checkout import Checkout, paths_of, read_checkout
from shoal.cli.stacks.history.recording import Recording
from shoal.cli.stacks.history.turn import turn_for
from shoal.cli.stacks.recipes import role_of
from shoal.cli.stacks.task_logs import recipe_notes
from shoal.cli.stacks.workflow import LossCheck, PreparedDeployment, prepare_deployment, show_plan
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild
from shoal.compose.plan import REMOVE
from shoal.compose.recipes.postgres import APPLY
from shoal.errors import ShoalError
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.language.texts import ellipsis
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.model.deployments import LiveRelease
from shoal.model.status.kinds import RELEASE

SUBJECT_CHARACTERS = 40
NOT_RUN_AGAIN = "completed earlier, not run again"


def deploy_project(given: Json, name: str | None) -> None:
    """Exit with 1 unless the deployment is live and its stack works."""
    given, client, began_at = {**given, "build": given["build"] is not False}, connect(), time.monotonic()
    stack, quiet = stack_name(name, given), bool(given["quiet"])
    project = read_project(given)
    if name is not None:
        check_is_no_service(name, project)
    check = LossCheck(are_accepted=bool(given["accept_losses"]), is_stack_named=name is not None)
    if given["dry_run"]:
        show_plan(prepare_deployment(given, stack, check=check))
        return
    names = ["build", *(project.values.get("services") or ())]
    with turn_for(client, stack, given["timeout"]) as turn:
        if not turn.can_undo:
            raise ShoalError(
                "a manager runs a version that can't undo a deployment: upgrade it, "
                f"or use `shoal stack deploy --build --wait {stack}`"
            )
        checkout = read_checkout(project.directory, paths_of(project))
        check = check._replace(last=LiveRelease(inputs=turn.inputs, origin=turn.origin))
        say(f"Deploying {stack} to {client.get('/info')['Name']}{_checkout_text(checkout)}")
        build = partial(_build, Board(names, quiet=quiet), quiet)
        plan = prepare_deployment(given, stack, will_deploy=True, check=check, build=build)
        plan.announce()
        recording = Recording(client, turn, checkout, undoes_failure=True)
        try:
            deployment = _write_and_follow(plan, recording, turn.last_number or 0, given)
        except (KeyboardInterrupt, ShoalError):
            if recording.number:
                say(f"This command has left deployment {recording.number}. {wording.goes_on(stack)}")
            raise
    with suppress(ShoalError):
        _print_remarks(plan, deployment)
    say(wording.verdict(stack, deployment, round(time.monotonic() - began_at), is_new=bool(recording.number)))
    if not wording.is_success(deployment):
        raise SystemExit(1)


def _checkout_text(checkout: Checkout) -> str:
    if not checkout.commit:
        return ""
    uncommitted = ", and uncommitted files" if checkout.has_uncommitted_files else ""
    return f' (commit {checkout.commit[:7]} "{ellipsis(checkout.subject, SUBJECT_CHARACTERS)}"{uncommitted})'


def _build(board: Board, quiet: bool, client: Client, builds: Sequence[ImageBuild]) -> frozenset[str]:
    """Show the whole output only if a build fails."""
    if not builds:
        return frozenset()
    services = ", ".join(each.service for each in builds)
    board.show([Row("build", f"building {services}")])
    output = LastLine(board, "build") if board.is_live and not quiet else io.StringIO()
    try:
        with redirect_stdout(output):
            renewed = build_images(client, builds)
    except ShoalError:
        board.close([Row("build", "failed", FAILED)])
        click.echo(output.getvalue(), nl=False)
        raise
    board.close([Row("build", f"built {services}", DONE)])
    return renewed


def _write_and_follow(plan: PreparedDeployment, recording: Recording, last_number: int, given: Json) -> Json:
    stack = plan.desired.name
    # the board says the same in fewer lines
    with redirect_stdout(io.StringIO()):
        plan.write(recording)
    for name in (each.name for each in plan.changes if each.action == REMOVE):
        click.echo(f"Removing service {name}")
    plan.announce_ports()
    names = ["build", *(name.removeprefix(f"{stack}_") for name in plan.specs)]
    board = Board(names, quiet=bool(given["quiet"]) or not recording.number)
    not_run = [name for name in plan.findings.completed_runs if name in plan.current.unchanged_at]
    further_rows = [Row(name.removeprefix(f"{stack}_"), NOT_RUN_AGAIN, DONE) for name in not_run]
    number = recording.number or last_number
    deployment = follow(plan.current.client, stack, number, board, given["timeout"], further_rows)
    if given["quiet"] and deployment["Failure"]:
        say(deployment["Reason"])
    return deployment


def _print_remarks(plan: PreparedDeployment, deployment: Json) -> None:
    """Print what the verdict leaves out. Risks stay in `status`, except those of new services."""
    client, written = plan.current.client, plan.specs.keys() - plan.current.unchanged_at.keys()
    of_stack = {"filters": {"label": [f"{NAMESPACE_LABEL}={plan.desired.name}"]}}
    names = {each["ID"]: each["Spec"]["Name"] for each in client.get("/services", of_stack)}
    tasks = client.get("/tasks", of_stack)
    for service_id, name in names.items():
        own = [each for each in tasks if each["ServiceID"] == service_id and name in written]
        for error in {each["Status"].get("Err") for each in own if each["Status"]["State"] == "running"} - {None, ""}:
            click.echo(f"warning: {name}: {printable_line(error)}", err=True)
        if own and role_of(plan.specs[name]) == APPLY and not deployment["Failure"]:
            for note in recipe_notes(client, name, own):
                say(note)
    found, new = findings_about(client, plan.specs), written - plan.current.by_kind["service"].keys()
    told = {*deployment["Down"], (deployment["Failure"] or {}).get("Service")}
    alerts = [each for each in found["Alerts"] if each["Kind"] != RELEASE and each["Subject"] not in told]
    risks = [each for each in found["Risks"] if new.intersection(each["Services"]) and not deployment["Failure"]]
    print_findings({"Alerts": alerts, "Risks": risks}, quiet=False)
