"""Versions of a secret's or config's data. A service keeps using the version of its last update, so it can roll back.

A revision names the versions it uses. Nodes know each version under an id of its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TypeVar

from shoal.model.base import replace
from shoal.model.containers.spec import ConfigReference, ContainerSpec, SecretReference
from shoal.model.objects import Config, PayloadVersion, Secret

Payload = TypeVar("Payload", Secret, Config)

_MARK = "@"


def id_on_node(id_: str, version: int) -> str:
    """Return the id under which nodes know a version of a secret or config."""
    return f"{id_}{_MARK}{version}" if version else id_


def from_id_on_node(text: str) -> tuple[str, int]:
    id_, mark, version = text.partition(_MARK)
    return id_, int(version) if mark else 0


def secret_key(reference: SecretReference) -> str:
    """Return the node's id for the secret of a reference."""
    return id_on_node(reference.secret_id, reference.version)


def config_key(reference: ConfigReference) -> str:
    """Return the node's id for the config of a reference."""
    return id_on_node(reference.config_id, reference.version)


def at_version(payload: Payload | None, version: int) -> Payload | None:
    """Return a secret or config with the data of one version, as sent to nodes; None if the version is gone."""
    if payload is None:
        return None
    data = data_by_version(payload)
    if version not in data:
        return None
    spec = replace(payload.spec, data=data[version])
    return replace(payload, id=id_on_node(payload.id, version), spec=spec, earlier=(), data_version=version)


def data_by_version(payload: Secret | Config) -> dict[int, bytes]:
    return {payload.data_version: payload.spec.data} | {each.version: each.data for each in payload.earlier}


def has_version(payload: Secret | Config, version: int) -> bool:
    """Whether a version of the data is still stored."""
    return version in data_by_version(payload)


def version_to_use(payload: Secret | Config, used: int | None) -> int:
    """Return a version with the current data: `used` if it has the same, since another would replace tasks."""
    is_same = used is not None and data_by_version(payload).get(used) == payload.spec.data
    return used if used is not None and is_same else payload.data_version


def with_new_data(payload: Payload, data: bytes, used: Iterable[int]) -> Payload:
    """Return a secret or config with new data. Versions in `used` and the previous one are kept."""
    kept = {payload.data_version, *used}
    versions = (*payload.earlier, PayloadVersion(version=payload.data_version, data=payload.spec.data))
    return replace(
        payload,
        spec=replace(payload.spec, data=data),
        data_version=payload.data_version + 1,
        earlier=tuple(each for each in versions if each.version in kept),
    )


def stored_bytes(payload: Secret | Config) -> int:
    """Return the size of all its versions."""
    return sum(map(len, data_by_version(payload).values()))


def shrunk_to(payload: Payload, max_bytes: int, spare: Sequence[int]) -> Payload:
    """Give up the `spare` versions in their order, until the rest fits or none is left."""
    for version in spare:
        if stored_bytes(payload) > max_bytes:
            payload = replace(payload, earlier=tuple(each for each in payload.earlier if each.version != version))
    return payload


def pinned(container: ContainerSpec, versions: dict[str, int]) -> ContainerSpec:
    """Return a container spec whose references name these versions, given by the ids of secrets and configs."""
    return replace(
        container,
        secrets=tuple(replace(each, version=versions.get(each.secret_id, each.version)) for each in container.secrets),
        configs=tuple(replace(each, version=versions.get(each.config_id, each.version)) for each in container.configs),
    )
