"""Reads what the swarm has of a stack, and checks the external objects that it needs."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from shoal.cli.session import STATUS_NOT_FOUND
from shoal.cli.stack_objects import KINDS, found_by_stack, name_of
from shoal.client.connection import Client, RemoteError
from shoal.compose.stack import Stack
from shoal.core.networks import PREDEFINED
from shoal.errors import ShoalError

Json = Mapping[str, Any]


class CurrentStack:
    """The objects of a stack that the swarm has.

    Args:
        client: of the daemon.
        stack: from the files.
        built: names of images that were built for it.
        renewed: those whose content has changed.

    Raises:
        ShoalError: an external object doesn't exist, or the name of a network is taken by one outside the stack.
    """

    def __init__(
        self,
        client: Client,
        stack: Stack,
        built: Collection[str] = frozenset(),
        renewed: Collection[str] = frozenset(),
    ) -> None:
        self.client = client
        self.built = built
        self.renewed = renewed
        self.by_kind = {kind: found_by_stack(client, kind, stack.name) for kind in KINDS}
        self.networks = {network_id: network.spec.name for network_id, network in PREDEFINED.items()}
        self.networks |= {str(item["Id"]): str(item["Name"]) for item in client.get("/networks")}
        self._ids: dict[tuple[str, str], str] = {}
        for name in stack.external_networks:
            self._require_network(name)
        for name in stack.networks:
            if name in self.networks.values() and name not in self.by_kind["network"]:
                raise ShoalError(
                    f'network "{name}" exists already and does not belong to stack {stack.name}; '
                    "declare it with external: true to use it, or choose another name"
                )
        for kind, names in (("secret", stack.external_secrets), ("config", stack.external_configs)):
            for name in names:
                self._ids[(kind, name)] = self._require(kind, name)
        for kind, desired in (("secret", stack.secrets), ("config", stack.configs)):
            self._adopt(kind, desired)

    def _adopt(self, kind: str, desired: Json) -> None:
        """Include secrets and configs with a name of the stack but without its label; like Docker, update them."""
        missing = set(desired) - set(self.by_kind[kind])
        if missing:
            items = {name_of(kind, item): item for item in self.client.get(f"/{kind}s")}
            self.by_kind[kind] |= {name: items[name] for name in missing & set(items)}

    def _require_network(self, name: str) -> None:
        try:
            network = self.client.get(f"/networks/{name}")
        except RemoteError as error:
            if error.http_status != STATUS_NOT_FOUND:
                raise
            raise ShoalError(
                f'network "{name}" is declared as external, but could not be found. You need to create a '
                "swarm-scoped network before the stack is deployed"
            ) from None
        if network.get("Scope") != "swarm":
            raise ShoalError(
                f'network "{name}" is declared as external, but it is not in the right scope: "{network.get("Scope")}" '
                'instead of "swarm"'
            )

    def _require(self, kind: str, name: str) -> str:
        try:
            return str(self.client.get(f"/{kind}s/{name}")["ID"])
        except RemoteError as error:
            if error.http_status != STATUS_NOT_FOUND:
                raise
            raise ShoalError(f"{kind} not found: {name}; it is declared as external, so create it first") from None

    def id_of_payload(self, kind: str, name: str) -> str:
        """Return the id of a secret or config of the stack."""
        key = (kind, name)
        if key not in self._ids:
            self._ids[key] = str(self.client.get(f"/{kind}s/{name}")["ID"])
        return self._ids[key]
