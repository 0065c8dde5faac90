"""Reads what the swarm has of a stack, and checks the external objects that it needs."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

import click

from shoal.cli.stacks.objects import KINDS, found_by_stack, name_of
from shoal.client.connection import Client
from shoal.client.parallel import in_parallel
from shoal.compose.converting.folders import bind_mounts
from shoal.compose.stack import Stack
from shoal.core.networks.kinds import PREDEFINED
from shoal.core.validation.payload import template_driver_refusal
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.lib.safe_text import printable_line
from shoal.model.deployments import Remark


class CurrentStack:
    """The objects of a stack that the swarm has.

    Args:
        client: of the daemon.
        stack: from the files.
        built: names of images that are built for it.

    Attributes:
        run_again: the completed migrations whose databases have other data now.
        unchanged_at: the services that need no write, each with the manager's time of that finding.
        obstacles: external objects that don't exist, names of networks that are taken, and changed template drivers.
    """

    def __init__(self, client: Client, stack: Stack, built: Collection[str] = frozenset()) -> None:
        self.client = client
        self.built = built
        self._name = stack.name
        self._about_files: Json | None = None
        self._silent_nodes: set[str] = set()
        # the tags that their registries haven't answered for
        self.unchecked_images: set[str] = set()
        self.run_again: Collection[str] = ()
        self.obstacles: list[Remark] = []
        self.unchanged_at: dict[str, str] = {}
        kinds = [kind for kind in KINDS if kind != "network"]
        reads = (partial(found_by_stack, client, kind, stack.name) for kind in kinds)
        networks, *found = in_parallel(partial(client.get, "/networks"), *reads)
        self.by_kind: dict[str, Json] = dict(zip(kinds, found, strict=True))
        self.by_kind["network"] = {
            item["Name"]: item for item in networks if (item.get("Labels") or {}).get(NAMESPACE_LABEL) == stack.name
        }
        self.networks = {network_id: network.spec.name for network_id, network in PREDEFINED.items()}
        self.networks |= {str(item["Id"]): str(item["Name"]) for item in networks}
        self._ids: dict[tuple[str, str], str] = {}
        for name in stack.external_networks:
            self._require_network(name)
        for name in stack.networks:
            if name in self.networks.values() and name not in self.by_kind["network"]:
                self._note_obstacle(
                    "network",
                    name,
                    f'network "{name}" exists already and does not belong to stack {stack.name}; '
                    "declare it with external: true to use it, or choose another name",
                )
        for kind, names in (("secret", stack.external_secrets), ("config", stack.external_configs)):
            for name in names:
                if self.client.find(f"/{kind}s/{name}") is None:
                    remedy = f"it is declared as external, so create it first: shoal {kind} create {name} FILE"
                    self._note_obstacle(kind, name, f"{kind} not found: {name}; {remedy}")
        for kind, desired in (("secret", stack.secrets), ("config", stack.configs)):
            self._adopt(kind, desired)
            self._check_template_drivers(kind, desired)

    def _check_template_drivers(self, kind: str, desired: ReadOnlyJson) -> None:
        for name in sorted(desired.keys() & self.by_kind[kind].keys()):
            specs = self.by_kind[kind][name]["Spec"], desired[name]
            present, wanted = ((spec.get("Templating") or {}).get("Name", "") for spec in specs)
            if refusal := template_driver_refusal(kind, present, wanted):
                self._note_obstacle(kind, name, refusal)

    def _note_obstacle(self, kind: str, name: str, text: str) -> None:
        self.obstacles.append(Remark(kind=kind, name=name, text=text))

    def _adopt(self, kind: str, desired: ReadOnlyJson) -> None:
        """Include secrets and configs with a name of the stack but without its label; like Docker, update them."""
        missing = set(desired) - set(self.by_kind[kind])
        if missing:
            items = {name_of(kind, item): item for item in self.client.get(f"/{kind}s")}
            self.by_kind[kind] |= {name: items[name] for name in missing & set(items)}

    def _require_network(self, name: str) -> None:
        network = self.client.find(f"/networks/{name}")
        command = f"shoal network create --driver overlay --attachable {name}"
        if network is None:
            text = f"could not be found; create it first: {command}"
        elif network.get("Scope") != "swarm":
            text = f'it is not in the right scope: "{network.get("Scope")}" instead of "swarm"; replace it: {command}'
        else:
            return
        self._note_obstacle("network", name, f'network "{name}" is declared as external, but {text}')

    def bound_paths(self) -> set[str]:
        return {mount["Source"] for item in self.by_kind["service"].values() for mount in bind_mounts(item["Spec"])}

    def nodes_of(self, services: Collection[str]) -> set[str]:
        """Return the names of the nodes on which these services run, or last ran."""
        ids = [item["ID"] for name, item in self.by_kind["service"].items() if name in services]
        if not ids:
            return set()
        tasks = self.client.get("/tasks", {"filters": {"service": ids}})
        placed = sorted((task for task in tasks if task.get("NodeID")), key=lambda task: task["CreatedAt"])
        last = {(task["ServiceID"], task.get("Slot") or task["NodeID"]): task["NodeID"] for task in placed}
        if not last:
            return set()
        nodes = self.client.get("/nodes")
        return {node["Description"].get("Hostname", "") for node in nodes if node["ID"] in last.values()}

    def compare_mounts(self, questions: list[Json]) -> list[Json]:
        """Return what the nodes say about the sources of these mounts."""
        found = self.client.post(f"/shoal/stacks/{self._name}/mounts", {"Mounts": questions})
        for node in sorted(set(found["Unanswered"]) - self._silent_nodes):
            unknown = "so it is unknown whether its services have changed files of this project"
            click.echo(f"warning: node {printable_line(node)} hasn't answered, {unknown}", err=True)
            self._silent_nodes.add(node)
        self._about_files = found
        return list(found["Mounts"])

    @property
    def shared_images(self) -> list[str]:
        """The images with this stack's files that some node can still deliver."""
        # any answer about mounts lists them
        if self._about_files is None:
            self.compare_mounts([])
        return list((self._about_files or {})["Images"])

    def id_of_payload(self, kind: str, name: str) -> str:
        """Return the id of a secret or config of the stack."""
        key = (kind, name)
        if key not in self._ids:
            self._ids[key] = str((self.by_kind[kind].get(name) or self.client.get(f"/{kind}s/{name}"))["ID"])
        return self._ids[key]
