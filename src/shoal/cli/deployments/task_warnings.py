"""Prints what a deployment's tasks have to say, beside the verdict."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from shoal.cli.deployments.effects.report import Report
from shoal.cli.deployments.task_logs import recipe_notes
from shoal.cli.deployments.wording import cautions_of
from shoal.cli.effects import print_effects
from shoal.cli.stacks.recipes import role_of
from shoal.client.connection import Client
from shoal.client.parallel import in_parallel
from shoal.compose.recipes.postgres import APPLY
from shoal.core.effects.keys import digest_of
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.stacks.effects import caution


def print_warnings(deployment: Json) -> None:
    print_effects(cautions_of(deployment))


def new_risks(report: Report, found: Mapping[str, list[Json]]) -> list[Json]:
    """A risk stays in `status`, so a deployment shows it only once."""
    return [risk for risk in found["Risks"] if report.is_news(_key_of_risk(risk))]


def _key_of_risk(risk: Json) -> str:
    """Another volume makes it a new risk, but no age or size that has grown."""
    words = "".join(character for character in risk["Text"] if not character.isdigit())
    return f"risk:{digest_of(risk['Kind'], risk['Subject'], words)}"


def notes_of_tasks(client: Client, stack: str, written: Mapping[str, ReadOnlyJson], deployment: Json) -> list[str]:
    """Print the warnings of the running tasks of these services, and return the notes of recipes."""
    if not written:
        return []
    of_stack = {"filters": {"label": [f"{NAMESPACE_LABEL}={stack}"]}}
    services, tasks = in_parallel(partial(client.get, "/services", of_stack), partial(client.get, "/tasks", of_stack))
    names, notes = {service["ID"]: service["Spec"]["Name"] for service in services}, []
    for service_id, name in names.items():
        if name not in written:
            continue
        own = [task for task in tasks if task["ServiceID"] == service_id]
        # a task that only fills a volume has completed by now
        newest = sorted(own, key=lambda task: task["Version"]["Index"])[-1:]
        completed = [task for task in newest if task["Status"]["State"] == "complete"]
        running = [task for task in own if task["Status"]["State"] == "running"]
        errors = {task["Status"].get("Err") for task in (*running, *completed)}
        print_effects(caution(error, name) for error in errors if error)
        if own and role_of(written[name]) == APPLY and not deployment["Failure"]:
            notes += recipe_notes(client, name, own)
    return notes
