"""Words the leader's view of a deployment: a row for each service, and the verdict. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.deployments.board import DONE, FAILED, NOTED, WORKING, Row
from shoal.lib.json_types import Json
from shoal.model.status.finding import listed

MAX_ADDRESSES = 4


def rows_of(stack: str, deployment: Json) -> Iterator[Row]:
    reports = {each["Name"]: each for each in deployment["Progress"]}
    failure = deployment["Failure"] or {}
    for name in dict.fromkeys((*reports, *deployment["Returned"], *deployment["Kept"])):
        short, report = name.removeprefix(f"{stack}_"), reports.get(name)
        has_passed = report is not None and report["Condition"] == "passed"
        if name == failure.get("Service"):
            yield Row(short, failure["Reason"], FAILED)
        elif name in deployment["Kept"]:
            yield Row(short, deployment["Kept"][name], NOTED)
        elif report is None:
            yield Row(short, "removed again", DONE)
        elif name in deployment["Returned"]:
            verb, mark = ("returned", DONE) if has_passed else ("returning", WORKING)
            yield Row(short, f"{verb} to {_earlier(deployment)}", mark)
        elif report["Condition"] != "failed" or failure:
            yield Row(short, report["Text"], DONE if has_passed else WORKING)


def _earlier(deployment: Json) -> str:
    return f"deployment {deployment['ReturnsTo']}" if deployment["ReturnsTo"] else "the earlier release"


def awaits_promotion(deployment: Json) -> bool:
    conditions = {each["Condition"] for each in deployment["Progress"]}
    return deployment["Phase"] == "watching" and conditions - {"passed"} == {"awaiting-promotion"}


def is_success(deployment: Json) -> bool:
    return (deployment["Outcome"] == "live" or awaits_promotion(deployment)) and not deployment["Down"]


def verdict(stack: str, deployment: Json, seconds: int, *, is_new: bool) -> str:
    subject, addresses = f"Deployment {deployment['Number']}", listed(deployment["Addresses"], MAX_ADDRESSES)
    down = "; ".join(f"{name.removeprefix(f'{stack}_')} is down: {why}" for name, why in deployment["Down"].items())
    if deployment["Outcome"] == "live":
        opening = subject if is_new else f"Nothing has changed. {subject}"
        if down:
            return f"{opening} is in place, but {down}"
        return f"{opening} is live{f' after {seconds} s' * is_new}{f': {addresses}' if addresses else '.'}"
    if awaits_promotion(deployment):
        return f"{subject} awaits its promotion after {seconds} s{f', but {down}' if down else '.'}"
    if deployment["Outcome"] == "running":
        return f"{subject} has no verdict after {seconds} s. {goes_on(stack)}"
    if not deployment["Failure"]:
        what = "replaced by the next one" if deployment["Phase"] == "replaced" else "rolled back by somebody"
        return f"{subject} was {what} before it had passed: see `shoal stack history {stack}`"
    cause = "" if deployment["Failure"]["Service"] else f": {deployment['Reason']}"
    outcome = f"{subject} failed after {seconds} s{cause}. {_aftermath(stack, deployment, addresses, down)}"
    if deployment.get("ReturnsToFailure"):
        return (
            f"{outcome}\nwarning: {_earlier(deployment)} had failed too, so some services may run an earlier release; "
            f"`shoal stack rollback {stack}` returns all to the last one that was live"
        )
    return outcome


def _aftermath(stack: str, deployment: Json, addresses: str, down: str) -> str:
    if deployment["Obstacle"]:
        return f"The stack is half changed: {deployment['Obstacle']}"
    if deployment["Phase"] == "replaced":
        return "The next deployment has taken over."
    if deployment["Phase"] != "undone":
        return "No earlier release of that service has worked, so nothing was undone."
    kept = listed([name.removeprefix(f"{stack}_") for name in deployment["Kept"]])
    undone = f"It was undone, except for {kept}. " if kept else ""
    if down:
        return f"{undone}The stack has returned to {_earlier(deployment)}, but {down}"
    return f"{undone}{_earlier(deployment).capitalize()} still {f'serves {addresses}' if addresses else 'runs.'}"


def goes_on(stack: str) -> str:
    return f"The swarm carries it through; `shoal stack history {stack}` shows the outcome."
