"""Prints what a deployment would do, for `stack plan` and --dry-run."""

from __future__ import annotations

from collections import Counter

import click

from shoal.cli.deployments.asking import obtain_consent
from shoal.cli.deployments.plan import Plan
from shoal.cli.deployments.ports import opened_ports
from shoal.cli.deployments.reading import fail_plan
from shoal.compose.plan import CREATE, KEEP, REFUSED, REMOVE, UPDATE, PlannedChange
from shoal.core.effects.wording import sentence_of

_MARKS = {CREATE: "+", UPDATE: "~", KEEP: " ", REMOVE: "-", REFUSED: "!"}


def show_plan(plan: Plan) -> None:
    """Print a plan, and exit with 1 if the deployment would be refused."""
    for path, where in plan.findings.folders:
        click.echo(f"+ {plan.kind_of(path)} {path} is created on {where}")
    for phrase in opened_ports(plan.draft.current, plan.draft.desired):
        click.echo(f"+ publishes {phrase}")
    _print_changes(plan.changes)
    for notice in plan.findings.notices:
        click.echo(notice)
    # a service that is refused has no tasks to find room for
    consent, refused = plan.draft.request.consent, {obstacle.name for obstacle in plan.findings.obstacles}
    shortages = [sentence_of(each) for each in plan.draft.as_shown(plan.findings.shortages) if each.name not in refused]
    if refusals := plan.refusals():
        consent.show_refused(plan.effects)
        fail_plan([*refusals, *shortages])
    obtain_consent(consent, plan.effects)
    for line in shortages:
        click.echo(f"! {line}")
    if not shortages and any(change.kind == "service" and change.action in (CREATE, UPDATE) for change in plan.changes):
        click.echo("There is room for all tasks.")


def _outcome_text(change: PlannedChange) -> str:
    if change.action == REFUSED:
        return "is refused"
    what = {CREATE: "is created", UPDATE: "is updated", KEEP: "is kept", REMOVE: "is removed"}[change.action]
    if change.awaits_build and change.action == KEEP:
        return "depends on its build"
    if change.is_run:
        return f"{what}: the job runs" if change.action == CREATE else f"{what}: the job runs again"
    if change.kind != "service" or change.action != UPDATE:
        return what
    if not change.replaces_tasks:
        return f"{what}: its tasks are kept"
    if change.keeps_tasks:
        return f"{what}: some of its tasks are replaced"
    return f"{what}: its tasks are replaced"


def _print_changes(changes: list[PlannedChange]) -> None:
    for change in changes:
        click.echo(f"{_MARKS[change.action]} {change.kind} {change.name} {_outcome_text(change)}")
        for line in (*change.fields, *change.effects):
            click.echo(f"      {line}")
    counted = Counter("build" if change.awaits_build and change.action == KEEP else change.action for change in changes)
    undecided = f", {counted['build']} to update if the build changes anything" if counted["build"] else ""
    click.echo(
        f"{counted[CREATE]} to create, {counted[UPDATE]} to update{undecided}, {counted[KEEP]} to keep, "
        f"{counted[REMOVE]} to remove"
    )
