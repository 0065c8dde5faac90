"""Takes from replies what a token must not see."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from shoal.core.networks.kinds import PREDEFINED_BY_NAME
from shoal.core.tokens.scope import Owned, TokenScope
from shoal.lib.json_types import Json
from shoal.model.events import Event
from shoal.model.objects import Config, Network, Secret, Service, Task
from shoal.model.tokens import VIEW, Token
from shoal.store.view import View

_INFO = ("ID", "Name", "OSType", "Architecture", "ServerVersion", "IndexServerAddress", "SystemTime", "Plugins")
_SWARM = ("NodeID", "LocalNodeState", "ControlAvailable", "Nodes", "Managers")
_NODE = ("ID", "Version", "CreatedAt", "UpdatedAt", "Spec", "Status", "ManagerStatus")
# where passwords end up
_NOT_FOR_VIEW = ("Env", "Args", "Command", "Healthcheck", "Data", "VolumeOptions", "LogDriver", "Options", "DriverOpts")


def _only(value: Json, keys: Iterable[str]) -> Json:
    return {key: value[key] for key in keys if key in value}


def _node(_view: View, _scope: TokenScope, node: Json) -> Json:
    return _only(node, _NODE) | {
        "Description": _only(node.get("Description", {}), ("Hostname", "Platform", "Resources", "Engine"))
    }


def _network(view: View, scope: TokenScope, shown: Json) -> Json | None:
    network = view.get(Network, shown["Id"]) or PREDEFINED_BY_NAME.get(shown["Name"])
    if network is None or not scope.may_use(network):
        return None
    return shown if scope.owns(network) else shown | {"Containers": None, "Services": None}


def _status(view: View, scope: TokenScope, status: Json) -> Json:
    def are_own(names: list[str]) -> bool:
        return all(scope.owns(view.service_named(name)) for name in names)

    def narrowed(finding: Json) -> Json:
        """A summary also speaks of the services that depend on the finding's."""
        is_own = finding.get("Summary") and are_own(finding["Summary"]["Outages"])
        return finding if is_own else finding | {"Summary": None}

    own: Json = {
        key: [narrowed(each) for each in value if each["Services"] and are_own(each["Services"])]
        for key, value in status.items()
        if isinstance(value, list)
    }
    own["SavedUntil"] = {name: time for name, time in status["SavedUntil"].items() if are_own([name])}
    return status | own | {"Services": sum(map(scope.owns, view.services())), "HasHeartbeat": False}


def _backups(view: View, scope: TokenScope, states: Json) -> Json:
    return {key: state for key, state in states.items() if scope.owns(view.service_named(key.rpartition("/")[0]))}


def _image(_view: View, scope: TokenScope, image: Json) -> Json | None:
    names = [name for name in image.get("RepoTags") or () if scope.owns_image(name)]
    return image | {"RepoTags": names, "RepoDigests": []} if names else None


# by path; for a list, each is applied to the items, and None leaves one out
REDUCERS: dict[str, Callable[[View, TokenScope, Json], Json | None]] = {
    "/info": lambda _view, _scope, info: _only(info, _INFO) | {"Swarm": _only(info["Swarm"], _SWARM)},
    "/nodes": _node,
    "/nodes/{id}": _node,
    "/networks": _network,
    "/networks/": _network,
    "/networks/{id}": _network,
    "/images/json": _image,
    "/shoal/backups": _backups,
    "/shoal/status": _status,
    "/shoal/members": lambda view, scope, each: each if scope.owns(view.service_named(each["Service"])) else None,
    "/shoal/audit": lambda _view, scope, entry: entry if scope.covers(entry["Stack"]) else None,
}


def reduced(view: View, scope: TokenScope, path: str, reply: Any) -> Any:
    if (reduce := REDUCERS.get(path)) is not None:
        is_list = isinstance(reply, list)
        reply = (
            [kept for each in reply if (kept := reduce(view, scope, each))] if is_list else reduce(view, scope, reply)
        )
    return _for_view(reply) if scope.token.role == VIEW else reply


def _for_view(value: Any) -> Any:
    if isinstance(value, list):
        return list(map(_for_view, value))
    if not isinstance(value, dict):
        return value
    kept = {key: _for_view(part) for key, part in value.items() if key not in _NOT_FOR_VIEW}
    if labels := kept.get("Labels"):
        kept["Labels"] = {key: text for key, text in labels.items() if key.startswith("com.docker.")}
    return kept


def shows_event(view: View, token: Token, event: Event) -> bool:
    """Events of containers are left out: they have commands and labels."""
    scope = TokenScope(view, token)
    types: dict[str, type[Owned | Task]] = {
        "service": Service,
        "task": Task,
        "network": Network,
        "secret": Secret,
        "config": Config,
    }
    if event.kind not in types:
        return False
    stored = view.get(types[event.kind], event.id)
    return scope.owns(stored) if stored is not None else scope.owns_name(event.attributes.get("name", ""))
