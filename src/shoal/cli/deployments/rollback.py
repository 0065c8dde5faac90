"""The steps of `shoal rollback`.

It needs no files: one request has the leader choose the target and say what would happen, and a second one has it
write the earlier specs. The answer has a step for each service.
A step with a `Remedy` is one that was left out, such as the downgrade of a database.
"""

from __future__ import annotations

import time

import click
import msgspec

from shoal.cli.deployments import wording
from shoal.cli.deployments.board import Board
from shoal.cli.deployments.effects.consent import Consent, says_yes
from shoal.cli.deployments.following import follow
from shoal.cli.deployments.task_warnings import print_warnings
from shoal.cli.deployments.waiting import print_left_waiting
from shoal.cli.effects import print_effects
from shoal.cli.screen import say
from shoal.cli.session import connect
from shoal.client.author import author
from shoal.client.connection import Client
from shoal.core.effects.harm import level_of
from shoal.language.texts import age_text, ellipsis
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.model.base import replace
from shoal.model.stacks.effects import Effect, Kind, Level, caution

MARKS = {"created": "+", "updated": "~", "restored": "~", "removed": "-"}
SUBJECT_CHARACTERS = 40


def roll_back_stack(given: Json, stack: str) -> None:
    """Exit with 1 if a server or a scheduled job keeps a later release, or if the earlier one doesn't work."""
    client, began_at = connect(), time.monotonic()
    left_out = [_full_name(client, stack, name) for name in given["leave_out"]]

    def request(**more: object) -> Json:
        query = {"to": given["to"], "author": author(), "leaveOut": tuple(left_out), **more}
        return dict(client.post(f"/shoal/stacks/{stack}/rollback", query=query))

    plan = request(dryRun=True)
    consent = Consent(given, stack, is_dry_run=bool(given["dry_run"]))
    click.echo(_opening_line(stack, plan, given["to"], is_dry_run=bool(given["dry_run"])))
    if consent.asks and (spared := _ask_what_to_leave_out(consent, plan)):
        left_out += spared
        plan = request(dryRun=True)
    _print_plan(stack, plan)
    effects = _effects_of(plan)
    if consent.asks:
        # a person has answered already for what can be left out
        consent.accept(filter(_names_to_leave_out, effects))
    consent.obtain(effects, "Roll back anyway?", "nothing was rolled back")
    if not given["dry_run"]:
        plan = request(after=plan["After"])
    is_complete = not any(step.get("Remedy") for step in plan["Services"])
    if not given["detach"] and not given["dry_run"]:
        try:
            is_complete &= _wait(client, stack, plan, given, began_at, left_out)
        except KeyboardInterrupt:
            print_left_waiting(stack)
    if not is_complete:
        raise SystemExit(1)


def _opening_line(stack: str, plan: Json, number: int | None, *, is_dry_run: bool) -> str:
    opening = f"{'Would roll' if is_dry_run else 'Rolling'} back {stack} to deployment {number or plan['Release']}"
    details = [f"the release of deployment {plan['Release']}"] if number and number != plan["Release"] else []
    if plan.get("Commit"):
        details.append(f'commit {plan["Commit"][:7]} "{ellipsis(plan.get("CommitSubject", ""), SUBJECT_CHARACTERS)}"')
    if plan.get("AgeSeconds") is not None:
        details.append(f"deployed {age_text(plan['AgeSeconds']).lower()} ago")
    return printable_line(f"{opening} ({', '.join(details)})" if details else opening)


def _full_name(client: Client, stack: str, name: str) -> str:
    """An external secret lacks the stack's prefix."""
    is_full = name.startswith(f"{stack}_") or any(each["Spec"]["Name"] == name for each in client.get("/secrets"))
    return name if is_full else f"{stack}_{name}"


def _effects_of(plan: Json) -> list[Effect]:
    effects = []
    for effect in msgspec.convert(plan["Effects"], list[Effect]):
        flags = " ".join(f"--leave-out {name}" for name in _names_to_leave_out(effect))
        effects.append(replace(effect, remedy=f"to keep that, add {flags}") if flags else effect)
    return effects


def _names_to_leave_out(effect: Effect) -> tuple[str, ...]:
    if effect.kind == Kind.OTHER_PROGRAM_ON_DATA and level_of(effect) != Level.LINE:
        return (effect.service,)
    return effect.names if effect.kind == Kind.SECRET_CHANGES else ()


def _ask_what_to_leave_out(consent: Consent, plan: Json) -> list[str]:
    """Ask about each service with data, and each secret."""
    answers: dict[str, bool] = {}
    for effect in consent.unaccepted(_effects_of(plan)):
        if names := [name for name in _names_to_leave_out(effect) if name not in answers]:
            print_effects([replace(effect, service="", remedy="")], is_decided=False)
            for name in names:
                answers[name] = says_yes(f"Roll back {name} too? If not, it stays as it is.")
    return [name for name, goes_back in answers.items() if not goes_back]


def _print_plan(stack: str, plan: Json) -> None:
    for step in plan["Services"]:
        click.echo(f"{MARKS.get(step['Outcome'], ' ')} service {step['Name']} is {step['Outcome']}")
        print_effects(caution(warning, step["Name"]) for warning in step.get("Warnings", ()))
        for secret in step.get("RotatedSecrets", ()):
            click.echo(f"  it keeps the present data of secret {secret}")
        if step.get("Remedy"):
            click.echo(f"! {step['Name']}: `{step['Remedy']}` returns it too")
        if step.get("IsTrial"):
            click.echo(f"! {step['Name']}: that release has never passed, so it gets a trial first")
    if plan.get("IsOfHotfixes"):
        say("The newest changes were made by hand, so only those are undone. To go further back, use --to.")
    elif not _changes_services(plan) and not any(step.get("Remedy") for step in plan["Services"]):
        say(f"No service changes. To go further back, use --to with a number from `shoal stack history {stack}`.")


def _changes_services(plan: Json) -> bool:
    return any(step["Outcome"] not in ("kept", "already gone") for step in plan["Services"])


def _wait(client: Client, stack: str, plan: Json, given: Json, began_at: float, left_out: list[str]) -> bool:
    """Print the verdict, and return whether the stack works."""
    quiet = bool(given["quiet"])
    names = [step["Name"].removeprefix(f"{stack}_") for step in plan["Services"]]
    is_recorded = plan["IsRecorded"]
    board = Board(names, quiet=quiet or not is_recorded)
    deployment = follow(client, stack, plan["Number"], board, given["timeout"], prints_log=is_recorded)
    if is_recorded:
        print_warnings(deployment)
    if quiet and deployment["Phase"] == "failed":
        say(deployment["Reason"])
    say(wording.rollback_verdict(stack, deployment, round(time.monotonic() - began_at), plan, left_out))
    has_returned = deployment["Phase"] == "live" or (deployment["Phase"] == "undone" and not is_recorded)
    return has_returned and not deployment["Down"]
