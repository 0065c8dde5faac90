"""The job `apply`, which has a member carry out the file's wish. Everything raises Failure."""

from __future__ import annotations

import secrets
import time
from dataclasses import replace

from shoal.recipes.postgres.accounts import verifier_of
from shoal.recipes.postgres.peers import Etcd, ask, reports
from shoal.recipes.postgres.programs import comes_true, say
from shoal.recipes.postgres.records import NOTE, Failure, Order, Report, Wish
from shoal.recipes.postgres.serving import HISTORY_KEY
from shoal.recipes.postgres.steps import RecipeStep, next_step, served_history
from shoal.recipes.postgres.task import SLOTS, Task

POLL_SECONDS = 1
# for members that don't answer or can't start; one that copies data may take any time
PATIENCE_SECONDS = 300
# a member may restore the archive before this job has started
HEAD_START_SECONDS = 300


def apply(task: Task, wish: Wish) -> None:
    """Order one step after the other, until the database is as the file says."""
    step: RecipeStep | None = None
    verifiers = {name: verifier_of(task, name, password) for name, password in task.role_passwords.items()}
    wish, began_at = replace(wish, verifiers=verifiers), time.time()
    first = served_history(reports(task))
    while step != RecipeStep.FINISH:
        before, (step, slot) = step, _await_turn(task, wish)
        if before == step == RecipeStep.GROW:
            comes_true(lambda: any(each.is_primary for each in reports(task)), PATIENCE_SECONDS, POLL_SECONDS)
            raise Failure(
                "the server didn't start as one of three members, and goes on alone: "
                f"see `shoal service logs {task.service}`, or write members: 1",
                "members",
            )
        say(f"{step.value}, in member {slot}")
        try:
            _order(task, slot, wish)
        except Failure:
            if step == RecipeStep.UPGRADE and comes_true(
                lambda: _are_ready(task, wish.members), PATIENCE_SECONDS, POLL_SECONDS
            ):
                say("the database serves as before")
            raise
    served = served_history(reports(task))
    if served is not None and served.provenance:
        is_recent = served.is_recovery and served.began_at > began_at - HEAD_START_SECONDS
        if is_recent or first is None or first.id != served.id:
            say(NOTE + served.provenance)


def _are_ready(task: Task, members: int) -> bool:
    return not member_obstacle(reports(task, SLOTS[:members]), RecipeStep.FINISH, members, task.fingerprint)


def _await_turn(task: Task, wish: Wish) -> tuple[RecipeStep, int]:
    deadline, told = time.monotonic() + PATIENCE_SECONDS, ""
    while True:
        found = reports(task, SLOTS[: wish.members])
        served = served_history(found)
        step = next_step(served or task.archive.latest(), served is not None, wish)
        obstacle = member_obstacle(found, step, wish.members, task.fingerprint) or _etcd_obstacle(task, wish)
        if not obstacle:
            return step, max(found, key=lambda each: (each.has_data, each.history == served, each.is_primary)).slot
        is_copying = any(each.is_primary for each in found) and not all(
            each.has_data or each.waits_because for each in found
        )
        if any(each.is_busy for each in found) or (is_copying and step != RecipeStep.GROW):
            deadline = time.monotonic() + PATIENCE_SECONDS
        if time.monotonic() > deadline:
            raise Failure(f"{obstacle}; see `shoal service logs {task.service}`, and deploy again")
        if obstacle != told:
            say(f"waiting: {obstacle}")
        told = obstacle
        time.sleep(POLL_SECONDS)


def member_obstacle(found: list[Report], step: RecipeStep, members: int, fingerprint: str) -> str:
    """Return why the members can't take a step yet."""
    served, majority = served_history(found), members // 2 + 1
    needed = members if served is None or step in (RecipeStep.GROW, RecipeStep.UPGRADE) else majority
    if len(found) < needed:
        return f"{len(found)} of {members} members answer"
    if any(each.is_busy for each in found):
        return "a member is busy with an earlier change"
    # Shoal can't update the first of three members before the others are ready
    is_growing = served is not None and served.members < members
    if not is_growing and any(each.fingerprint != fingerprint for each in found):
        return "not all members have the new settings"
    if step not in (RecipeStep.FINISH, RecipeStep.UPGRADE):
        return ""
    ready = [each for each in found if each.is_ready and each.history == served]
    if len(ready) >= needed and any(each.is_primary for each in ready):
        return ""
    reasons = (each.waits_because for each in found if each.waits_because)
    return next(reasons, f"{len(ready)} of {members} members are ready")


def _etcd_obstacle(task: Task, wish: Wish) -> str:
    try:
        if wish.members > 1:
            Etcd(task).read(HISTORY_KEY)
    except Failure as failure:
        return str(failure)
    return ""


def _order(task: Task, slot: int, wish: Wish) -> None:
    order, answered_at = Order(secrets.token_hex(8), wish.encode()), time.monotonic()
    while (report := ask(task, slot, order)) is None or report.order_id != order.id:
        if report is not None:
            answered_at = time.monotonic()
        elif time.monotonic() > answered_at + PATIENCE_SECONDS:
            raise Failure(f"member {slot} no longer answers: see `shoal service ps {task.service}`, and deploy again")
        time.sleep(POLL_SECONDS)
    if report.failure:
        raise Failure(report.failure, report.option)
