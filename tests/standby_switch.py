"""With SHOAL_TEST_STANDBY=1, the tests' swarms have standby copies: what works without them must work with them."""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any, Protocol

from shoal.core.settings.swarm import STANDBY
from shoal.model.actions import Action, Create
from shoal.model.base import replace
from shoal.model.objects import Cluster
from tests.waiting import wait_for

VARIABLE = "SHOAL_TEST_STANDBY"
IS_ON = bool(os.environ.get(VARIABLE))
POOL_SECONDS = 120


class Manager(Protocol):
    def request(self, method: str, path: str, body: Any = None, /) -> tuple[int, Any]: ...


def follow_switch(manager: Manager) -> None:
    """Give a new swarm standby copies if the switch is on, and wait for its pools."""
    if not IS_ON:
        return

    def is_turned_on() -> bool:
        _, swarm = manager.request("GET", "/swarm")
        labels = {**(swarm["Spec"].get("Labels") or {}), STANDBY.label: "true"}
        path = f"/swarm/update?version={swarm['Version']['Index']}"
        return manager.request("POST", path, {**swarm["Spec"], "Labels": labels})[0] == 200

    def has_pools() -> bool:
        status, standby = manager.request("GET", "/shoal/standby")
        return status == 200 and not standby["WithoutPool"]

    wait_for(is_turned_on, "standby copies are turned on", POOL_SECONDS)
    wait_for(has_pools, "each node has a pool", POOL_SECONDS)


def with_switch(first_actions: Iterable[Action]) -> list[Action]:
    """Return the actions that found a simulated swarm, with standby copies if the switch is on."""

    def switched(action: Action) -> Action:
        if not IS_ON or not isinstance(cluster := action.object, Cluster):
            return action
        spec = replace(cluster.spec, labels={**cluster.spec.labels, STANDBY.label: "true"})
        return Create(object=replace(cluster, spec=spec))

    return list(map(switched, first_actions))
