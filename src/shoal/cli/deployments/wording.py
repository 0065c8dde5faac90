"""Words the leader's view of a deployment: a row for each service, and the verdict. Pure.

The verdict is the line that everybody reads, so it also says what visitors get now. For example: "Deployment 5 failed
after 19 s. Deployment 4 still serves https://shop.example.com".
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from shoal.cli.deployments.board import DONE, FAILED, NOTED, WORKING, Row
from shoal.lib.json_types import Json
from shoal.model.stacks.effects import Effect, caution
from shoal.model.status.finding import listed

MAX_ADDRESSES = 4
ON_THEIR_WAY = ("busy", "starting", "queued")
_MARKS = {"passed": DONE, "failed": FAILED, "waiting-for-node": NOTED, "blocked": NOTED}


def rows_of(stack: str, deployment: Json, awaited: Collection[str] = ()) -> Iterator[Row]:
    """`awaited`: further services to show. After the verdict, their present state counts."""
    present = {report["Name"]: report for report in deployment.get("AllServices", ()) if report["Name"] in awaited}
    if not present or deployment["Phase"] != "live":
        yield from _rows_of_written(stack, deployment)
        for report in deployment["Progress"]:
            present.pop(report["Name"], None)
    for name, report in present.items():
        yield Row(name.removeprefix(f"{stack}_"), report["Text"], _MARKS.get(report["Condition"], WORKING))


def _rows_of_written(stack: str, deployment: Json) -> Iterator[Row]:
    """Yield a row for each service that a deployment has watched, returned or kept."""
    reports = {report["Name"]: report for report in deployment["Progress"]}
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
        elif name in deployment["Returned"] and report["Condition"] != "waiting-for-node":
            if has_passed:
                yield Row(short, f"returned to {_earlier(deployment)}", DONE)
            else:
                yield Row(short, f"returning to {_earlier(deployment)}", WORKING)
        elif report["Condition"] != "failed" or failure:
            yield Row(short, report["Text"], _MARKS.get(report["Condition"], WORKING))
    if deployment["Phase"] == "watching":
        for url, note in deployment.get("SiteNotes", {}).items():
            yield Row("", f"{url} {note}")


def _release(deployment: Json, number: int) -> int:
    """A release that a rollback has brought back keeps its number."""
    return int(deployment.get("Releases", {}).get(str(number), number))


def _earlier(deployment: Json) -> str:
    return (
        f"deployment {_release(deployment, deployment['ReturnsTo'])}"
        if deployment["ReturnsTo"]
        else "the earlier release"
    )


def awaits_promotion(deployment: Json) -> bool:
    """Whether all that is left to happen is a person's promotion."""
    conditions = {report["Condition"] for report in deployment["Progress"]}
    return deployment["Phase"] == "watching" and conditions - {"passed", "waiting-for-node"} == {"awaiting-promotion"}


def is_success(deployment: Json) -> bool:
    return (deployment["Phase"] == "live" or awaits_promotion(deployment)) and not deployment["Down"]


def cautions_of(deployment: Json) -> list[Effect]:
    """Return what the verdict leaves out."""
    cautions = [
        caution(report["Warning"], report["Name"]) for report in deployment["Progress"] if report.get("Warning")
    ]
    if deployment["Phase"] == "live":
        cautions += [caution(f"{url} {note}") for url, note in deployment.get("SiteNotes", {}).items()]
    return cautions


def verdict(stack: str, deployment: Json, seconds: int, *, is_new: bool, unchecked: Collection[str] = ()) -> str:
    """Return the last line of a command. Unless the deployment `is_new`, that command has changed nothing."""
    text = _with_running_steps(_outcome_text(stack, deployment, seconds, is_new=is_new), stack, deployment)
    return f"{text.removesuffix('.')}. But {unchecked_text(unchecked)}." if unchecked else text


def unchecked_text(images: Collection[str]) -> str:
    """Name the tags that their registries haven't answered for."""
    what = "image {} may be outdated, since its" if len(images) == 1 else "the images {} may be outdated, since their"
    return f"{what.format(listed(sorted(images)))} registry couldn't be asked; deploy again once it answers"


def _with_running_steps(text: str, stack: str, deployment: Json) -> str:
    steps = [name.removeprefix(f"{stack}_") for name in deployment.get("RunningSteps", ())]
    if not steps:
        return text
    still_run = f"The step {steps[0]} still runs" if len(steps) == 1 else f"The steps {listed(steps)} still run"
    return f"{text.removesuffix('.')}. {still_run}, and the next deployment waits for that."


def _outcome_text(stack: str, deployment: Json, seconds: int, *, is_new: bool) -> str:
    subject, down = f"Deployment {_release(deployment, deployment['Number'])}", down_text(stack, deployment)
    if deployment["Phase"] == "live":
        opening = subject if is_new else f"Nothing has changed. {subject}"
        if down:
            return f"{opening} is in place, but {down}"
        duration = f" after {seconds} s" if is_new else ""
        return f"{opening} is live{duration}{_addresses_text(deployment)}"
    if awaits_promotion(deployment):
        ending = f", but {down}" if down else "."
        return f"{subject} awaits its promotion after {seconds} s{ending}"
    if deployment["Outcome"] == "running":
        return f"{subject} has no verdict after {seconds} s. {goes_on(stack)}"
    if not deployment["Failure"]:
        what = "replaced by the next one" if deployment["Phase"] == "replaced" else "rolled back by somebody"
        return f"{subject} was {what} before it had passed: see `shoal stack history {stack}`"
    # the reason of a service is in its row already
    cause = "" if deployment["Failure"]["Service"] else f": {deployment['Reason']}"
    outcome = f"{subject} failed after {seconds} s{cause}. {_state_after_failure(stack, deployment, down)}"
    if deployment.get("ReturnsToFailure") and deployment["Phase"] == "undone":
        return (
            f"{outcome}\nwarning: {_earlier(deployment)} had failed too, so some services may run an earlier release; "
            f"`shoal stack rollback {stack}` returns all to the last one that was live"
        )
    return outcome


def rollback_verdict(
    stack: str, deployment: Json, seconds: int, plan: Json, left_out_on_purpose: Collection[str] = ()
) -> str:
    """`deployment`: the rollback's own entry or, if it has changed nothing, the last one before it."""
    return _with_running_steps(_rollback_text(stack, deployment, seconds, plan, left_out_on_purpose), stack, deployment)


def _rollback_text(stack: str, deployment: Json, seconds: int, plan: Json, left_out_on_purpose: Collection[str]) -> str:
    subject, down = f"Deployment {plan.get('Release', plan['To'])}", down_text(stack, deployment)
    if deployment["Outcome"] == "running":
        return f"The rollback has no verdict after {seconds} s. {goes_on(stack)}"
    if deployment["Phase"] == "replaced":
        return f"The next deployment has replaced the rollback: see `shoal stack history {stack}`"
    if deployment["Phase"] == "failed":
        others = f"`shoal stack history {stack}` lists other deployments for --to"
        failure = deployment["Failure"] or {}
        cause = f": {failure['Reason']}" if failure and not failure["Service"] else ""
        return f"The rollback failed after {seconds} s{cause}; {others}. {_visitors_text(deployment)}".rstrip()
    left_out = [step for step in plan["Services"] if step.get("Remedy")]
    if left_out:
        names = listed([step["Name"].removeprefix(f"{stack}_") for step in left_out])
        return f"{subject} is back, except for {names}. `{left_out[0]['Remedy']}` returns that too."
    if left_out_on_purpose:
        subject += f", without {listed([name.removeprefix(f'{stack}_') for name in left_out_on_purpose])},"
    if down:
        return f"{subject} is back, but {down}"
    return f"{subject} is live again after {seconds} s{_addresses_text(deployment)}"


def down_text(stack: str, deployment: Json) -> str:
    down = [f"{name.removeprefix(f'{stack}_')} is down: {why}" for name, why in deployment["Down"].items()]
    if deployment["Phase"] == "undone":
        down += [f"{url} still {note}" for url, note in deployment.get("SiteNotes", {}).items()]
    return "; ".join(down)


def _addresses_text(deployment: Json) -> str:
    answering = [site["Address"] for site in deployment["Sites"] if site["Deployments"]]
    return f": {listed(answering, MAX_ADDRESSES)}" if answering else "."


def _state_after_failure(stack: str, deployment: Json, down: str) -> str:
    """Say in what state a failed deployment has left its stack."""
    if deployment["Obstacle"]:
        return f"The stack is half changed: {deployment['Obstacle']}"
    if deployment["Phase"] == "replaced":
        return "The next deployment has taken over."
    if deployment["Phase"] != "undone":
        why = f"That {'service' if deployment['Failure']['Service'] else 'address'} didn't work before either"
        if deployment["Number"] == 1:
            why = "There is no earlier release"
        if deployment["Failure"].get("IsOfNode"):
            why = "It goes on when that node is back"
        return f"{why}, so nothing was undone. {_visitors_text(deployment)}".rstrip()
    kept = listed([name.removeprefix(f"{stack}_") for name in deployment["Kept"]])
    undone = f"It was undone, except for {kept}. " if kept else ""
    if kept and deployment.get("SiteNotes"):
        remedy = f"`shoal rollback --to {deployment['ReturnsTo']} {stack}` also returns services with data"
        return f"{undone}{down}; {remedy}."
    if down:
        return f"{undone}The stack has returned to {_earlier(deployment)}, but {down}"
    what_runs = _visitors_text(deployment) or f"{_earlier(deployment).capitalize()} still runs."
    return undone + what_runs


def _visitors_text(deployment: Json) -> str:
    """Say which deployment answers where. After an undo, all that is no later than its goal counts as that goal."""
    goal = deployment["ReturnsTo"] if deployment["Phase"] == "undone" else 0
    addresses: dict[tuple[int, ...], list[str]] = {}
    for site in deployment["Sites"]:
        numbers = tuple(sorted({max(number, goal) for number in site["Deployments"]}))
        addresses.setdefault(numbers, []).append(site["Address"])
    sentences = []
    for numbers, found in addresses.items():
        where = listed(found, MAX_ADDRESSES)
        if not numbers:
            sentences.append(f"Nothing answers at {where}")
        elif len(numbers) > 1:
            sentences.append(f"Several releases serve {where}")
        elif numbers[0] == 0:
            sentences.append(f"An earlier release still serves {where}")
        elif numbers[0] < deployment["Number"]:
            sentences.append(f"Deployment {_release(deployment, numbers[0])} still serves {where}")
        else:
            sentences.append(f"Deployment {_release(deployment, numbers[0])} serves {where}")
    return "; ".join(sentences)


def goes_on(stack: str) -> str:
    return f"The swarm carries it through; `shoal stack history {stack}` shows the outcome."
