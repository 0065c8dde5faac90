"""How `shoal deploy` builds, sends and waits for the verdict.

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
from shoal.cli.deployments.asking import ask
from shoal.cli.deployments.board import DONE, FAILED, Board, LastLine, Row
from shoal.cli.deployments.early_end import undo_if_wanted
from shoal.cli.deployments.following import follow
from shoal.cli.deployments.plan import Plan, make_plan
from shoal.cli.deployments.reading import Request, read_draft
from shoal.cli.deployments.sending import Sent, announce_ports, send
from shoal.cli.deployments.task_warnings import new_risks, notes_of_tasks, print_warnings
from shoal.cli.deployments.turn import Turn
from shoal.cli.deployments.uploading import build_and_upload
from shoal.cli.screen import say, terminal_width
from shoal.cli.services.findings import findings_about, print_findings
from shoal.cli.stacks.build_images import build_images
from shoal.cli.stacks.files import read_project
from shoal.cli.stacks.git.checkout import Checkout, paths_of, read_checkout
from shoal.client.connection import Client
from shoal.client.parallel import in_parallel
from shoal.compose.builds import ImageBuild
from shoal.errors import ShoalError
from shoal.language.texts import ellipsis
from shoal.lib.json_types import Json
from shoal.model.status.kinds import RELEASE

MIN_SUBJECT_CHARACTERS, SUBJECT_CHARACTERS = 8, 40
NOT_RUN_AGAIN = "completed earlier, not run again"


def deploy(request: Request, turn: Turn, node_name: str, given: Json, began_at: float) -> None:
    """Exit with 1 unless the deployment is live and its stack works."""
    stack, quiet = request.stack, bool(given["quiet"])
    project = read_project(given, request.stored)
    checkout = read_checkout(project.directory, paths_of(project))
    say(_opening_line(f"Deploying {stack} to {node_name}", checkout))
    board = Board(["build", *(project.values.get("services") or ())], quiet=quiet)
    draft = read_draft(request)
    build_and_upload(draft, partial(_build, board, quiet))
    plan = make_plan(draft, checkout, turn)
    ask(plan)
    sent = send(plan)
    try:
        deployment = _follow(sent, turn.last_number, given)
    except (KeyboardInterrupt, ShoalError):
        if sent.number:
            say(f"This command has left deployment {sent.number}. {wording.goes_on(stack)}")
        raise
    with suppress(ShoalError):
        _print_notes_and_findings(sent.plan, deployment)
    request.consent.report.store(draft.current.client, sent.number or draft.current.live.number)
    seconds, unchecked = round(time.monotonic() - began_at), draft.current.unchecked_images
    say(wording.verdict(stack, deployment, seconds, is_new=bool(sent.number), unchecked=unchecked))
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


def _follow(sent: Sent, last_number: int, given: Json) -> Json:
    """Return the leader's last view of this deployment or, if nothing was recorded, of the one before it."""
    plan = sent.plan
    stack, client = plan.draft.desired.name, plan.draft.current.client
    for name in plan.draft.removed:
        if name not in plan.answer.to_prune:
            click.echo(f"Removing service {name}")
    announce_ports(plan)
    names = ["build", *(name.removeprefix(f"{stack}_") for name in plan.specs)]
    board = Board(names, quiet=bool(given["quiet"]) or not sent.number)
    further_rows = []
    for name in plan.findings.completed_runs:
        if name in plan.answer.unchanged:
            further_rows.append(Row(name.removeprefix(f"{stack}_"), NOT_RUN_AGAIN, DONE))
    number = sent.number or last_number
    follow_deployment = partial(follow, client, stack, number, timeout_ns=given["timeout"])
    try:
        deployment = follow_deployment(board, further_rows=further_rows)
    except KeyboardInterrupt:
        if not sent.number or not undo_if_wanted(client, stack, number):
            raise
        deployment = follow_deployment(Board(names, quiet=bool(given["quiet"])))
    for name in plan.answer.to_prune:
        if name in deployment["Returned"]:
            continue
        if name not in deployment["ToPrune"]:
            click.echo(f"Removing service {name}")
        elif deployment["Outcome"] == "running" or deployment["Phase"] == "failed":
            click.echo(f"Service {name} is removed once this deployment is live")
    if sent.number and deployment["Phase"] == "live":
        # the leader reports only on services that exist
        reported = {report["Name"] for report in deployment["Progress"]}
        removed = sorted(plan.written.keys() - reported)
        deployment["Down"] |= dict.fromkeys(removed, "somebody has removed it meanwhile")
    if sent.number:
        print_warnings(deployment)
    if given["quiet"] and deployment["Failure"]:
        say(deployment["Reason"])
    return deployment


def _print_notes_and_findings(plan: Plan, deployment: Json) -> None:
    """Print what the verdict leaves out."""
    current, stack = plan.draft.current, plan.draft.desired.name
    notes, found = in_parallel(
        partial(notes_of_tasks, current.client, stack, plan.written, deployment),
        partial(findings_about, current.client, plan.specs),
    )
    for note in notes:
        say(note)
    told = {*deployment["Down"], (deployment["Failure"] or {}).get("Service")}
    alerts = [alert for alert in found["Alerts"] if alert["Kind"] != RELEASE and alert["Subject"] not in told]
    risks = [] if deployment["Failure"] else new_risks(plan.draft.request.consent.report, found)
    print_findings({"Alerts": alerts, "Risks": risks}, quiet=False)
