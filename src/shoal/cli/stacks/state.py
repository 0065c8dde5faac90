"""Reads what the swarm has of a stack, and checks the external objects that it needs."""

from __future__ import annotations

from collections.abc import Collection
from functools import cached_property, partial

import msgspec

from shoal.cli.session import filter_query
from shoal.cli.stacks.objects import KINDS, found_by_stack, name_of
from shoal.client.connection import Client
from shoal.client.parallel import in_parallel
from shoal.compose.converting.folders import bind_mounts
from shoal.compose.stack import Stack
from shoal.core.networks.kinds import PREDEFINED
from shoal.core.validation.payload import template_driver_refusal
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, caution, obstacle


class CurrentStack:
    """The objects of a stack that the swarm has.

    Args:
        client: of the daemon.
        stack: from the files.

    Attributes:
        built: names of images that are built for it.
        live: what its live release was made of.
        run_again: the completed migrations whose databases have other data now.
        obstacles: external objects that don't exist, names of networks that are taken, and changed template drivers.
        effects: the lines and the advice that have come up while the command has read the stack.
    """

    def __init__(self, client: Client, stack: Stack) -> None:
        self.client = client
        self.built: Collection[str] = frozenset()
        self._name = stack.name
        self._about_files: Json | None = None
        self._silent_nodes: set[str] = set()
        # the tags that their registries haven't answered for
        self.unchecked_images: set[str] = set()
        self.run_again: Collection[str] = ()
        self.obstacles: list[Effect] = []
        self.effects: list[Effect] = []
        kinds = [kind for kind in KINDS if kind != "network"]
        networks, self.live, named_secrets, named_configs, *found = in_parallel(
            partial(client.get, "/networks"),
            partial(read_live_release, client, stack.name),
            partial(_found_by_names, client, "secret", (*stack.secrets, *stack.external_secrets)),
            partial(_found_by_names, client, "config", (*stack.configs, *stack.external_configs)),
            *(partial(found_by_stack, client, kind, stack.name) for kind in kinds),
        )
        named = {"secret": named_secrets, "config": named_configs}
        self.by_kind: dict[str, Json] = dict(zip(kinds, found, strict=True))
        self.by_kind["network"] = {
            item["Name"]: item for item in networks if (item.get("Labels") or {}).get(NAMESPACE_LABEL) == stack.name
        }
        self.networks = {network_id: network.spec.name for network_id, network in PREDEFINED.items()}
        self.networks |= {str(item["Id"]): str(item["Name"]) for item in networks}
        for name in stack.external_networks:
            self._require_network(name, networks)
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
                if name not in named[kind]:
                    remedy = f"it is declared as external, so create it first: shoal {kind} create {name} FILE"
                    self._note_obstacle(kind, name, f"{kind} not found: {name}; {remedy}")
        for kind, desired in (("secret", stack.secrets), ("config", stack.configs)):
            # like Docker, a deployment also updates those that have such a name without the stack's label
            self.by_kind[kind] |= {name: item for name, item in named[kind].items() if name in desired}
            self._check_template_drivers(kind, desired)

    def _check_template_drivers(self, kind: str, desired: ReadOnlyJson) -> None:
        for name in sorted(desired.keys() & self.by_kind[kind].keys()):
            specs = self.by_kind[kind][name]["Spec"], desired[name]
            present, wanted = ((spec.get("Templating") or {}).get("Name", "") for spec in specs)
            if refusal := template_driver_refusal(kind, present, wanted):
                self._note_obstacle(kind, name, refusal)

    def _note_obstacle(self, kind: str, name: str, text: str) -> None:
        self.obstacles.append(obstacle(object_kind=kind, name=name, text=text))

    def _require_network(self, name: str, networks: list[Json]) -> None:
        network = next((each for each in networks if name in (each["Name"], each["Id"])), None)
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

    @cached_property
    def _tasks(self) -> list[Json]:
        return list(self.client.get("/tasks", filter_query((f"label={NAMESPACE_LABEL}={self._name}",))))

    def tasks_of(self, service: ReadOnlyJson) -> list[Json]:
        """One request serves all services of the stack."""
        return [task for task in self._tasks if task["ServiceID"] == service["ID"]]

    def nodes_of(self, services: Collection[str]) -> set[str]:
        """Return the names of the nodes on which these services run, or last ran."""
        ids = [item["ID"] for name, item in self.by_kind["service"].items() if name in services]
        if not ids:
            return set()
        tasks = [task for task in self._tasks if task["ServiceID"] in ids]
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
            self.effects.append(caution(f"node {node} hasn't answered, {unknown}"))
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


def _found_by_names(client: Client, kind: str, names: Collection[str]) -> Json:
    items = client.get(f"/{kind}s", {"filters": {"names": list(names)}}) if names else ()
    return {name_of(kind, item): item for item in items}


def read_live_release(client: Client, stack: str) -> LiveRelease:
    return msgspec.convert(client.get(f"/shoal/stacks/{stack}/release"), LiveRelease)
