"""Enters a deployment in the history of its stack.

A deployment consists of many ordinary writes. One request before them lets the leader store the specs as they were, and
one after them says that all is written. If a laptop is closed in between, the leader thus knows that the stack is half
changed, and what it had before.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from http import HTTPStatus
from typing import NamedTuple

import click
import msgspec

from shoal.cli.deployments.outages import OUTAGE_SECONDS, despite_outages
from shoal.cli.deployments.turn import Turn
from shoal.cli.stacks.git.checkout import Checkout, origin_of
from shoal.client.author import author
from shoal.client.connection import Client, RemoteError
from shoal.compose.builds import build_sources
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.settings.service import DEPENDS_ON, HOME, is_routed
from shoal.core.settings.values import COMPLETED
from shoal.core.tasks.listening import MAX_PORTS_REPORTED
from shoal.errors import ShoalError
from shoal.language.stack_labels import DEPLOYMENT_HEADER, IMAGE_LABEL
from shoal.lib.json_types import Json
from shoal.model.containers.release_sources import ReleaseSources
from shoal.model.stacks.effects import ValueOrigins


class Account(NamedTuple):
    """What the history keeps of a deployment beside its specs. `effects`: the lines that name them."""

    sources: ReleaseSources | None
    origins: ValueOrigins
    effects: Sequence[str]


class Recording:
    """`number` is 0 while nothing is recorded.

    Args:
        undoes_failure: the leader is to undo all if a part fails.
        awaits_verdict: the command waits for the verdict, so there must be a deployment to judge.
        to_prune: the services that the leader is to remove once the deployment is live.
    """

    def __init__(
        self,
        client: Client,
        turn: Turn,
        checkout: Checkout,
        *,
        undoes_failure: bool,
        awaits_verdict: bool = False,
        to_prune: Sequence[str] = (),
    ) -> None:
        self._client, self._turn, self._checkout, self._undoes_failure = client, turn, checkout, undoes_failure
        self._awaits_verdict = awaits_verdict
        self.to_prune = to_prune
        self.number = 0

    @contextmanager
    def writing(
        self,
        project: Project,
        stack: Stack,
        services: Sequence[str],
        account: Account,
        *,
        is_news: bool = False,
    ) -> Iterator[None]:
        """Record what the block does to these services. `is_news`: it is recorded even if it writes none."""
        path = f"/shoal/stacks/{stack.name}/deployments"
        gives_guard = self._undoes_failure and not stack.services.keys().isdisjoint(self._turn.unguarded)
        if services or self._needs_verdict() or is_news or gives_guard:
            self._begin(path, project, stack, services, account)
        self._client.write_headers[DEPLOYMENT_HEADER] = self._turn.client_id
        error = "it was interrupted before everything was written"
        try:
            yield
            error = ""
        except ShoalError as refusal:
            error = refusal.message.partition("\n")[0]
            raise
        finally:
            del self._client.write_headers[DEPLOYMENT_HEADER]
            end = {
                "Folders": stack.relative_folders,
                "Filled": stack.filled_paths,
                "Error": error,
                "AwaitsVerdict": self._undoes_failure or self._awaits_verdict or is_news,
                "Origins": msgspec.to_builtins(account.origins),
            }
            if self.number:
                self._finish(f"{path}/{self.number}/finish", end)

    def _needs_verdict(self) -> bool:
        """Whether the leader must judge this deployment even if it writes no service."""
        last_outcome = self._turn.last_outcome
        if self.to_prune or self._turn.is_unchecked or (self._awaits_verdict and not last_outcome):
            return True
        # after a failure, it is news that the files and the swarm agree
        if self._undoes_failure:
            return last_outcome != "live"
        return last_outcome in ("failed", "undone")

    def _finish(self, path: str, end: Json) -> None:
        """Without this, the leader takes the deployment for an incomplete one. So it has to outlast an election."""
        try:
            despite_outages(lambda: self._client.post(path, end), 0 if end["Error"] else OUTAGE_SECONDS)
        except ShoalError as error:
            if not end["Error"]:
                click.echo(f"warning: the swarm hasn't confirmed this deployment: {error.message}", err=True)

    def _begin(self, path: str, project: Project, stack: Stack, services: Sequence[str], account: Account) -> None:
        """Get a number. A plain `stack deploy` goes on without one, unless somebody else has changed the stack."""
        homes = (HOME.of(spec["Labels"]) for spec in stack.services.values() if HOME.is_set(spec["Labels"]))
        start = {
            "Author": author(),
            "Services": services,
            "HomeID": next(homes, ""),
            "Unchanged": sorted(stack.services.keys() - services),
            "ClientID": self._turn.client_id,
            "After": self._turn.last_number,
            "UndoesFailure": self._undoes_failure,
            "Commit": self._checkout.commit,
            "CommitSubject": self._checkout.subject,
            "HasUncommittedFiles": self._checkout.has_uncommitted_files,
            "ToPrune": self.to_prune,
            **_declarations(project, stack),
            "ImagePorts": _image_ports(self._client, project, stack, services),
            "Sharing": _sharing_services(stack),
            "Inputs": sorted(project.inputs.given),
            "Origin": msgspec.to_builtins(origin_of(project, self._checkout)),
            "Sources": msgspec.to_builtins(account.sources),
            "Effects": account.effects,
            "WithholdsPrivateFiles": True,
        }
        try:
            self.number = self._client.post(path, start)["Number"]
        except RemoteError as error:
            if self._undoes_failure or self._awaits_verdict or error.http_status == HTTPStatus.CONFLICT:
                raise
            click.echo(f"warning: `stack rollback` won't be able to undo this deployment: {error.message}", err=True)


def _declarations(project: Project, stack: Stack) -> Json:
    """Return what a deployment tells the leader about its services, beyond their specs."""
    dependencies = [dependency for spec in stack.services.values() for dependency in DEPENDS_ON.of(spec["Labels"])]
    awaited = {name for name, condition in dependencies if condition == COMPLETED}
    exposed = {}
    for key, service in (project.values.get("services") or {}).items():
        name = scoped_name(stack.name, key)
        if name in stack.services and (ports := _tcp_ports(service.get("expose"))):
            exposed[name] = ports
    builds = {scoped_name(stack.name, key): build for key, build in build_sources(project).items()}
    return {"MayFinish": stack.may_finish, "Awaited": sorted(awaited), "ExposedPorts": exposed, "Builds": builds}


def _sharing_services(stack: Stack) -> list[Json]:
    """Return what decides the kinds of volumes, of the services that mount one which another service mounts too."""
    mounts = {name: spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or [] for name, spec in stack.services.items()}
    sources = {name: {mount.get("Source") for mount in own} - {None, ""} for name, own in mounts.items()}
    user_counts = Counter(source for own in sources.values() for source in own)
    outlines = []
    for name, spec in stack.services.items():
        if any(user_counts[source] > 1 for source in sources[name]):
            template = spec["TaskTemplate"]
            container = {"Image": template["ContainerSpec"]["Image"], "Mounts": mounts[name]}
            outline = {"ContainerSpec": container, "Placement": template.get("Placement")}
            outlines.append({"Name": name, "Labels": spec["Labels"], "Mode": spec["Mode"], "TaskTemplate": outline})
    return outlines


def _image_ports(client: Client, project: Project, stack: Stack, written: Sequence[str]) -> dict[str, list[int]]:
    """Return the ports that the project's own images expose, for the services whose files name no port at all."""

    @cache
    def ports_of(image: str) -> list[int]:
        with suppress(RemoteError):
            return _tcp_ports(list(client.get(f"/images/{image}/json")["Config"].get("ExposedPorts") or ()))
        return []

    found = {}
    for key, service in (project.values.get("services") or {}).items():
        name = scoped_name(stack.name, key)
        if name not in written or name not in stack.services or not service.get("build") or service.get("expose"):
            continue
        spec = stack.services[name]
        has_clients = is_routed(spec["Labels"]) or spec["EndpointSpec"].get("Ports")
        if not has_clients and (ports := ports_of(spec["Labels"][IMAGE_LABEL])):
            found[name] = ports
    return found


def _tcp_ports(entries: object) -> list[int]:
    """Return the ports in `expose`. A range is for connections that come and go, and tells nothing about a start."""
    if not isinstance(entries, list):
        return []
    ports = set()
    for entry in entries:
        text = str(entry).removesuffix("/tcp")
        is_number = text.isascii() and text.isdecimal() and len(text) <= 5
        if is_number and 0 < int(text) < 1 << 16:
            ports.add(int(text))
    return sorted(ports)[:MAX_PORTS_REPORTED]
