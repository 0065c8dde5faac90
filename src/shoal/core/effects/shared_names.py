"""The effects on other stacks that reach a service by name, over a network that they share with it."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import NamedTuple

from shoal.core.effects.addresses import may_answer
from shoal.core.effects.release import CONFIG, SECRET, VARIABLE, Release
from shoal.core.effects.wording import listed_names
from shoal.core.settings.service import DEPENDS_ON
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence, Kind

_PASSWORD_NAME = re.compile("PASS|PWD|SECRET|TOKEN|KEY", re.IGNORECASE)
# its words are prose, or a setting that is switched off
_COMMENT_LINE = re.compile(rb"^[ \t]*#[^\r\n]*", re.MULTILINE)


class SharedNetwork(NamedTuple):
    """A network after the change. `members`: its services, with their values."""

    name: str = ""
    members: Release = Release()


def name_effects(live: Release, wanted: Release, network_of: Callable[[str], SharedNetwork]) -> Iterator[Effect]:
    """`network_of` takes an id. A name may pass from one service to another, as an alias."""
    remaining = {place for spec in wanted.specs.values() if may_answer(spec) for place in _names(spec)}
    lost: dict[str, list[tuple[str, ServiceSpec]]] = defaultdict(list)
    for spec in filter(may_answer, live.specs.values()):
        for network_id, name in sorted(_names(spec) - remaining):
            lost[network_id].append((name, spec))
    for network_id, names in lost.items():
        yield from _effects_on(network_of(network_id), names)


def _effects_on(network: SharedNetwork, lost: list[tuple[str, ServiceSpec]]) -> Iterator[Effect]:
    specs = network.members.specs.values()
    # a stack's own service comes first in the answers
    own_names = {(_stack(spec), name) for spec in specs for _, name in _names(spec)}
    unmentioned, bystanders = set[str](), set[str]()
    for name, owner in lost:
        others = [spec for spec in specs if _stack(spec) != _stack(owner) and (_stack(spec), name) not in own_names]
        if users := listed_names(spec.name for spec in others if _mentions(network.members, spec, name)):
            yield Effect(
                kind=Kind.SHARED_NAME_GOES,
                text=f"Removes the name {name} from network {network.name}",
                loss=f"the name {name} on network {network.name}, by which {users} reaches {owner.name}",
                remedy=f"change {users} first, or keep {name} as an alias on that network",
                evidence=(Evidence.MENTIONED,),
                names=(name,),
            )
        elif others:
            unmentioned.add(name)
            bystanders.update(spec.name for spec in others)
    if unmentioned:
        # an image may contain the name
        text = f"On network {network.name}, {listed_names(bystanders)} can no longer reach {listed_names(unmentioned)}"
        yield Effect(kind=Kind.SHARED_NAME_GOES, text=text)


def _names(spec: ServiceSpec) -> set[tuple[str, str]]:
    """Return a service's names, each after the id of its network."""
    return {(each.target, name.lower()) for each in spec.task_template.networks for name in (spec.name, *each.aliases)}


def _stack(spec: ServiceSpec) -> str:
    return spec.labels.get(NAMESPACE_LABEL, "")


def _mentions(members: Release, spec: ServiceSpec, name: str) -> bool:
    """A password counts only where it has the name as a host, so that no plan confirms a guess at another's secret."""
    word = re.escape(name.encode())
    as_word = re.compile(rb"(?<![\w-])%b(?![\w-])" % word, re.IGNORECASE)
    as_host = re.compile(rb"(//|@|host\w*\W{1,4})%b(?![\w-])|(?<![\w-])%b:\d" % (word, word), re.IGNORECASE)
    container = spec.task_template.container_spec
    words = [*container.command, *container.args] if container is not None else []
    words += (dependency.service for dependency in DEPENDS_ON.of(spec.labels))
    if as_word.search(" ".join(words).encode(errors="replace")):
        return True
    for key, value in members.values.items():
        if key.service == spec.name and key.kind in (VARIABLE, SECRET, CONFIG):
            is_plain = key.kind == CONFIG or (key.kind == VARIABLE and not _PASSWORD_NAME.search(key.name))
            if (as_word if is_plain else as_host).search(_COMMENT_LINE.sub(b"", value)):
                return True
    return False
