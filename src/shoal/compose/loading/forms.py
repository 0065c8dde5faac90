"""Gives one form to the values that a file may spell in several ways, so that merging needs to know only that form.

`build: ./api` and `build: {target: live}` must become one mapping with both a context and a target. A value that has
none of the valid spellings stays as it is: the conversion reports it with its line.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from shoal.compose.loading.documents import Map, Position, Seq
from shoal.compose.loading.scalars import scalar_text

Form = Callable[[Any, Position], Any]


def in_one_form(document: Map) -> Map:
    return _with_forms(document, _SECTIONS)


def _with_forms(mapping: Map, forms: dict[str, Form]) -> Map:
    found = Map(mapping, mapping.positions)
    for key in forms.keys() & mapping.keys():
        found[key] = forms[key](mapping[key], mapping.positions.get(key, Position()))
    return found


def _fields(**forms: Form) -> Form:
    return lambda value, _position: _with_forms(value, forms) if isinstance(value, Map) else value


def _named(form: Form) -> Form:
    """Return the form of a mapping whose keys are the user's."""
    return lambda value, _position: _with_forms(value, dict.fromkeys(value, form)) if isinstance(value, Map) else value


def _elements(form: Form) -> Form:
    def apply(value: Any, _position: Position) -> Any:
        if not isinstance(value, Seq):
            return value
        return Seq(list(map(form, value, value.positions)), value.positions)

    return apply


def _list(value: Any, position: Position) -> Any:
    return Seq([value], [position]) if isinstance(value, str | Map) else value


def _is_list_of_texts(value: Any) -> bool:
    return isinstance(value, Seq) and all(isinstance(element, str) for element in value)


def _pairs(value: Any, _position: Position) -> Any:
    """`[A=1, B]` is `{A: "1", B: null}`."""
    if not _is_list_of_texts(value):
        return value
    found = Map()
    for pair, position in zip(value, value.positions, strict=True):
        key, has_value, text = pair.partition("=")
        found[key] = text if has_value else None
        found.positions[key] = position
    return found


def _networks(value: Any, _position: Position) -> Any:
    if not _is_list_of_texts(value):
        return value
    return Map(dict.fromkeys(value), dict(zip(value, value.positions, strict=True)))


def _dependencies(value: Any, _position: Position) -> Any:
    """A name in a list states both defaults, so it replaces what an earlier file says about that dependency."""
    if not _is_list_of_texts(value):
        return value
    settings = {name: Map({"condition": "service_started", "required": True}) for name in value}
    return Map(settings, dict(zip(value, value.positions, strict=True)))


def _hosts(value: Any, _position: Position) -> Any:
    """Return a list, which can hold several addresses of a host, in the order of Docker."""
    if not isinstance(value, Map):
        return value
    found = []
    for host, addresses in value.items():
        for address in addresses if isinstance(addresses, Seq) else [addresses]:
            if isinstance(address, Map | Seq):
                return value
            line = f"{host}:{'' if address is None else scalar_text(address)}"
            found.append((line, value.positions.get(host, Position())))
    found.sort(key=lambda pair: pair[0])
    return Seq([line for line, _ in found], [position for _, position in found])


def _gpus(value: Any, position: Position) -> Any:
    return Seq([Map({"count": "all"})], [position]) if value == "all" else value


_BUILD_FIELDS = _fields(args=_pairs, labels=_pairs, additional_contexts=_pairs, ssh=_pairs, extra_hosts=_hosts)


def _build(value: Any, position: Position) -> Any:
    if isinstance(value, str):
        return Map({"context": value}, {"context": position})
    return _BUILD_FIELDS(value, position)


def _object(value: Any, _position: Position) -> Any:
    """Of a network, volume, secret or config. `external: {name: X}` is the older spelling of `name: X`."""
    if not isinstance(value, Map):
        return value
    found = _with_forms(value, {"labels": _pairs})
    external = found.get("external")
    if isinstance(external, Map) and external.keys() == {"name"} and not found.get("name"):
        found["external"], found["name"] = True, external["name"]
        found.positions["name"] = external.positions["name"]
    return found


_SERVICE = _fields(
    **dict.fromkeys(("environment", "labels", "sysctls", "annotations"), _pairs),
    **dict.fromkeys(("dns", "dns_search", "dns_opt", "tmpfs", "env_file", "label_file"), _list),
    build=_build,
    depends_on=_dependencies,
    deploy=_fields(labels=_pairs),
    extra_hosts=_hosts,
    gpus=_gpus,
    networks=_networks,
    pre_start=_elements(_fields(environment=_pairs)),
)
_SECTIONS = {
    "services": _named(_SERVICE),
    **dict.fromkeys(("networks", "volumes", "secrets", "configs"), _named(_object)),
}
