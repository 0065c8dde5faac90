"""Deploys a stack: creates, updates and removes objects in order.

The API has no transaction for that. So each write notes how to take it back, and if the third service is refused, the
first two return to their revisions.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import click

from shoal.cli.deployments.write_order import in_write_order
from shoal.cli.services.progress import has_other_containers
from shoal.cli.services.sending import print_warnings
from shoal.cli.stacks.objects import id_of
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import Client, RemoteError
from shoal.compose.plan import CREATE, REMOVE, UPDATE, PlannedChange
from shoal.compose.stack import Stack
from shoal.errors import ShoalError
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import ReadOnlyJson


class _Undo:
    """The steps that undo a deployment, in the order of the deployment."""

    def __init__(self) -> None:
        self._steps: list[tuple[str, Callable[[], Any]]] = []

    def add(self, text: str, step: Callable[[], Any]) -> None:
        """Add a step; `text` describes it to the user."""
        self._steps.append((text, step))

    def run(self) -> bool:
        """Undo everything, newest first, printing each step. Return whether all steps succeeded."""
        is_complete = True
        for text, step in reversed(self._steps):
            click.echo(text, err=True)
            try:
                step()
            except ShoalError as error:
                click.echo(f"{text}: failed: {error.message}", err=True)
                is_complete = False
        return is_complete


def apply_changes(
    current: CurrentStack,
    stack: Stack,
    specs: Mapping[str, ReadOnlyJson],
    changes: list[PlannedChange],
    logins: SentLogins,
) -> None:
    """Apply changes, printing each step. If one fails, undo those before it.

    Args:
        current: state of the stack in the swarm.
        stack: its desired state.
        specs: of its services, from `specs_to_send`.
        changes: between the two states.
        logins: registry credentials for the nodes.

    Raises:
        ShoalError: a step failed.
    """
    undo = _Undo()
    present = {name: item["Spec"] for name, item in current.by_kind["service"].items()}
    try:
        for change in in_write_order(changes, present, specs):
            if change.action == REMOVE:
                _remove_service(current, change.name, undo)
            elif change.kind == "network" and change.action == CREATE:
                _create(current.client, "network", change.name, stack.networks[change.name], undo)
            elif change.kind in {"secret", "config"}:
                _write_payload(current, change, stack, undo)
            elif change.kind == "service" and not change.is_outside:
                _write_service(current, specs[change.name], logins, undo)
    except ShoalError as error:
        is_undone = undo.run()
        outcome = "the stack is as it was before" if is_undone else "the stack is incomplete"
        reason = error.text if isinstance(error, RemoteError) else error.message
        raise ShoalError(f"{reason}\n{outcome}") from error


def _create(
    client: Client, kind: str, name: str, body: ReadOnlyJson, undo: _Undo, headers: Mapping[str, str] | None = None
) -> Any:
    """Create an object of the stack and return the answer."""
    click.echo(f"Creating {kind} {name}")
    response = client.post(f"/{kind}s/create", body, headers=headers)
    undo.add(f"Removing {kind} {name}", lambda: client.delete(f"/{kind}s/{id_of(kind, response)}"))
    return response


def _remove_service(current: CurrentStack, name: str, undo: _Undo) -> None:
    item = current.by_kind["service"][name]
    click.echo(f"Removing service {name}")
    current.client.delete(f"/services/{item['ID']}")
    undo.add(f"Creating service {name}", lambda: current.client.post("/services/create", item["Spec"]))


def _write_payload(current: CurrentStack, change: PlannedChange, stack: Stack, undo: _Undo) -> None:
    kind, name = change.kind, change.name
    body = (stack.secrets if kind == "secret" else stack.configs)[name]
    if change.action == CREATE:
        _create(current.client, kind, name, body, undo)
    elif change.action == UPDATE or change.is_rolled_out:
        item = current.by_kind[kind][name]
        # these services get the new data with their own update, so that their old code never starts with it
        present = current.by_kind["service"]
        users = tuple(
            service
            for service in stack.services
            if service in present and uses_payload(present[service]["Spec"], kind, name)
        )
        current.client.change(f"/{kind}s/{item['ID']}", lambda _: body, {"deployedWith": users}, always=True)
        undo.add(f"Restoring {kind} {name}", lambda: _restore_payload(current.client, change, item))


def uses_payload(spec: ReadOnlyJson, kind: str, name: str) -> bool:
    word = kind.capitalize()
    return any(
        reference[f"{word}Name"] == name for reference in spec["TaskTemplate"]["ContainerSpec"].get(f"{word}s", ())
    )


def _restore_payload(client: Client, change: PlannedChange, item: ReadOnlyJson) -> None:
    """Undo the update of a secret or config. The API never shows a secret's data, so the manager restores that."""
    path = f"/{change.kind}s/{item['ID']}"
    if change.has_new_data or change.is_rolled_out:
        client.change(path, query={"keepData": not change.has_new_data}, endpoint="/shoal{}/restore")
    client.change(path, lambda _: item["Spec"], always=True)
    if change.has_new_data is None and change.kind == "secret":
        raise ShoalError("the earlier data of the secret is unknown; deploy it again from its file")


def _write_service(current: CurrentStack, desired: ReadOnlyJson, logins: SentLogins, undo: _Undo) -> None:
    """Create or update a service, unless it is unchanged."""
    client, name = current.client, desired["Name"]
    if name in current.unchanged_at:
        click.echo(f"Keeping service {name}")
        return
    spec = with_ids(current, desired)
    item = current.by_kind["service"].get(name)
    headers = logins.headers(spec["Labels"][IMAGE_LABEL])
    if item is None:
        print_warnings(_create(client, "service", name, spec, undo, headers))
        return
    click.echo(f"Updating service {name} (id: {item['ID']})")
    revision = _current_revision(client, item["ID"])
    replaced = client.change(f"/services/{item['ID']}", lambda _: spec, headers=headers, always=True)
    print_warnings(replaced)
    if has_other_containers(item, replaced):
        warning = f"this overwrites a change to {name} that was made meanwhile; see `shoal service history {name}`"
        click.echo(f"warning: {warning}", err=True)
    undo.add(f"Restoring service {name}", lambda: _restore_service(client, item["ID"], revision))


def _current_revision(client: Client, service_id: str) -> int:
    return next(
        int(entry["Revision"]) for entry in client.get(f"/shoal/services/{service_id}/history") if entry["Current"]
    )


def _restore_service(client: Client, service_id: str, revision: int) -> None:
    """Return to a revision. Sending its spec again would resolve the tag and the secrets to their new values."""
    if _current_revision(client, service_id) != revision:
        client.change(f"/services/{service_id}", query={"to": revision}, endpoint="/shoal{}/rollback")


def with_ids(current: CurrentStack, spec: ReadOnlyJson) -> dict[str, Any]:
    """Add the ids of a spec's secrets and configs, which are only known once those exist."""
    container = dict(spec["TaskTemplate"]["ContainerSpec"])
    for kind, field in (("secret", "Secrets"), ("config", "Configs")):
        if field in container:
            word = kind.capitalize()
            container[field] = [
                {f"{word}ID": current.id_of_payload(kind, reference[f"{word}Name"]), **reference}
                for reference in container[field]
            ]
    return {**spec, "TaskTemplate": {**spec["TaskTemplate"], "ContainerSpec": container}}
