"""How `shoal deploy` builds, writes and waits for the verdict.

If a service fails, the leader undoes the deployment, even if this command has ended by then.
"""

from __future__ import annotations

import io
import sys
import time
from collections.abc import Sequence
from contextlib import redirect_stdout, suppress
from functools import partial

import click

from shoal.cli.deployments import wording
from shoal.cli.deployments.board import DONE, FAILED, Board, LastLine, Row, say
from shoal.cli.deployments.early_end import undo_if_wanted
from shoal.cli.deployments.following import follow
from shoal.cli.deployments.preparation import PreparedDeployment, Request, prepare_deployment
from shoal.cli.deployments.pruning import reason_to_go_first
from shoal.cli.deployments.recording import Recording
from shoal.cli.deployments.remarks import print_warnings, remarks_of_tasks
from shoal.cli.deployments.turn import Turn
from shoal.cli.screen import terminal_width
from shoal.cli.services.findings import findings_about, print_findings
from shoal.cli.session import connect
from shoal.cli.stacks.build_images import build_images
from shoal.cli.stacks.files import read_project
from shoal.cli.stacks.git.checkout import Checkout, paths_of, read_checkout
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild
from shoal.compose.plan import REMOVE
from shoal.core.settings.service import is_routed
from shoal.errors import ShoalError
from shoal.language.texts import ellipsis
from shoal.lib.json_types import Json
from shoal.model.status.kinds import RELEASE

MIN_SUBJECT_CHARACTERS, SUBJECT_CHARACTERS = 8, 40
NOT_RUN_AGAIN = "completed earlier, not run again"


def deploy(request: Request, turn: Turn, given: Json, began_at: float) -> None:
    """Exit with 1 unless the deployment is live and its stack works."""
    client, stack, quiet = connect(), request.stack, bool(given["quiet"])
    project = read_project(given, request.stored)
    checkout = read_checkout(project.directory, paths_of(project))
    say(_opening_line(f"Deploying {stack} to {client.get('/info')['Name']}", checkout))
    board = Board(["build", *(project.values.get("services") or ())], quiet=quiet)
    plan = prepare_deployment(request, will_deploy=True, build=partial(_build, board, quiet))
    to_prune = [] if plan.refusals() else _pruned_after_verdict(plan)
    plan.announce()
    recording = Recording(client, turn, checkout, undoes_failure=True, to_prune=to_prune)
    try:
        deployment = _write_and_follow(plan, recording, turn.last_number, given)
    except (KeyboardInterrupt, ShoalError):
        if recording.number:
            say(f"This command has left deployment {recording.number}. {wording.goes_on(stack)}")
        raise
    with suppress(ShoalError):
        _print_remarks(plan, deployment)
    seconds, unchecked = round(time.monotonic() - began_at), plan.current.unchecked_images
    say(wording.verdict(stack, deployment, seconds, is_new=bool(recording.number), unchecked=unchecked))
    if unchecked or not wording.is_success(deployment):
        raise SystemExit(1)


def _opening_line(opening: str, checkout: Checkout) -> str:
    """Add the commit, with as much of its subject as fits into the line."""
    if not checkout.commit:
        return opening
    start = f"{opening} (commit {checkout.commit[:7]}"
    end = ", and uncommitted files)" if checkout.has_uncommitted_files else ")"
    free_columns = (terminal_width() or sys.maxsize) - len(f'{start} ""{end}') - 1
    if free_columns < MIN_SUBJECT_CHARACTERS:
        return f"{start}{end}"
    return f'{start} "{ellipsis(checkout.subject, min(free_columns, SUBJECT_CHARACTERS))}"{end}'


def _build(board: Board, quiet: bool, client: Client, builds: Sequence[ImageBuild]) -> None:
    """Show the whole output only if a build fails."""
    if not builds:
        return
    services = ", ".join(build.service for build in builds)
    board.show([Row("build", f"building {services}")])
    output = LastLine(board, "build") if board.is_live and not quiet else io.StringIO()
    try:
        with redirect_stdout(output):
            build_images(client, builds)
    except ShoalError:
        board.close([Row("build", "failed", FAILED)])
        click.echo(output.getvalue(), nl=False)
        raise
    board.close([Row("build", f"built {services}", DONE)])


def _pruned_after_verdict(plan: PreparedDeployment) -> list[str]:
    """Return the services that can stay until the verdict, and warn of a site that can't."""
    written = {name: spec for name, spec in plan.specs.items() if name not in plan.current.unchanged_at}
    late = []
    for change in plan.changes:
        if change.action != REMOVE:
            continue
        name = change.name
        spec = plan.current.by_kind["service"][name]["Spec"]
        reason = reason_to_go_first(spec, written, plan.current.by_kind["service"].keys())
        has_clients = is_routed(spec.get("Labels") or {}) or (spec.get("EndpointSpec") or {}).get("Ports")
        if not reason:
            late.append(name)
        elif has_clients:
            gap = "its routes and ports don't answer until another service has them and works"
            click.echo(f"warning: {name} is removed first, because {reason}; {gap}", err=True)
    return late


def _write_and_follow(plan: PreparedDeployment, recording: Recording, last_number: int, given: Json) -> Json:
    """Return the leader's last view of this deployment or, if nothing was recorded, of the one before it."""
    stack = plan.desired.name
    # the leader makes these after its verdict
    removals = [change for change in plan.changes if change.action == REMOVE and change.name in recording.to_prune]
    plan = plan._replace(changes=[change for change in plan.changes if change not in removals])
    # the board says the same in fewer lines
    with redirect_stdout(io.StringIO()):
        plan.write(recording)
    for change in plan.changes:
        if change.action == REMOVE:
            click.echo(f"Removing service {change.name}")
    plan.announce_ports()
    names = ["build", *(name.removeprefix(f"{stack}_") for name in plan.specs)]
    board = Board(names, quiet=bool(given["quiet"]) or not recording.number)
    further_rows = []
    for name in plan.findings.completed_runs:
        if name in plan.current.unchanged_at:
            further_rows.append(Row(name.removeprefix(f"{stack}_"), NOT_RUN_AGAIN, DONE))
    number = recording.number or last_number
    follow_deployment = partial(follow, plan.current.client, stack, number, timeout_ns=given["timeout"])
    try:
        deployment = follow_deployment(board, further_rows=further_rows)
    except KeyboardInterrupt:
        if not recording.number or not undo_if_wanted(plan.current.client, stack, number):
            raise
        deployment = follow_deployment(Board(names, quiet=bool(given["quiet"])))
    for name in recording.to_prune:
        if name in deployment["Returned"]:
            continue
        if name not in deployment["ToPrune"]:
            click.echo(f"Removing service {name}")
        elif deployment["Outcome"] == "running" or deployment["Phase"] == "failed":
            click.echo(f"Service {name} is removed once this deployment is live")
    if recording.number and deployment["Phase"] == "live":
        # the leader reports only on services that exist
        reported = {report["Name"] for report in deployment["Progress"]}
        removed = sorted(plan.specs.keys() - plan.current.unchanged_at.keys() - reported)
        deployment["Down"] |= dict.fromkeys(removed, "somebody has removed it meanwhile")
    if recording.number:
        print_warnings(stack, deployment, plan.specs)
    if given["quiet"] and deployment["Failure"]:
        say(deployment["Reason"])
    return deployment


def _print_remarks(plan: PreparedDeployment, deployment: Json) -> None:
    """Print what the verdict leaves out. Risks stay in `status`, except those of new services."""
    client, written = plan.current.client, plan.specs.keys() - plan.current.unchanged_at.keys()
    for note in remarks_of_tasks(client, plan.desired.name, {name: plan.specs[name] for name in written}, deployment):
        say(note)
    found = findings_about(client, plan.specs)
    new = written - plan.current.by_kind["service"].keys()
    told = {*deployment["Down"], (deployment["Failure"] or {}).get("Service")}
    alerts = [alert for alert in found["Alerts"] if alert["Kind"] != RELEASE and alert["Subject"] not in told]
    risks = []
    if not deployment["Failure"]:
        risks = [risk for risk in found["Risks"] if new.intersection(risk["Services"])]
    print_findings({"Alerts": alerts, "Risks": risks}, quiet=False)
