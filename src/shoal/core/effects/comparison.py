"""The one function that compares two releases, for deployments, rollbacks, undos and updates through the API."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import NamedTuple

from shoal.core.effects.addresses import address_effects, guard_effects, opened_databases
from shoal.core.effects.by_hand import changed_settings, settings_of
from shoal.core.effects.databases import database_effects
from shoal.core.effects.keys import digest_of
from shoal.core.effects.ledger import ValueEvidence
from shoal.core.effects.mounts import DataFacts, mount_effects
from shoal.core.effects.release import Release, ValueKey, image_of
from shoal.core.effects.shared_names import SharedNetwork, name_effects
from shoal.core.effects.values import value_effects
from shoal.core.effects.wording import listed_names
from shoal.core.services.defaults import replicas_of
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.language.texts import counted
from shoal.model.base import replace
from shoal.model.containers.project_files import LABEL_PREFIX
from shoal.model.deployments import ChangesByHand
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence, Kind

# these have effects of their own, or only follow from one
_TOLD_OTHERWISE = ("Env.", "Image", "Replicas", "Secrets", "Configs", f"Labels.{IMAGE_LABEL}", f"Labels.{LABEL_PREFIX}")
_NAMES_IN_FILES = {"Args": "command", "Command": "entrypoint", "EndpointSpec": "ports", "Dir": "working dir"}


class Circumstances(NamedTuple):
    """What is known beside the two releases. `evidence`: about the command, and so about all its effects.

    `without_failover`: by service of the wanted release, why standby copies can't fail it over. `written`: the
    volumes and folders that may have files of a task.
    """

    values: Mapping[ValueKey, ValueEvidence] = {}
    by_hand: Mapping[str, ChangesByHand] = {}
    evidence: tuple[str, ...] = ()
    network_of: Callable[[str], SharedNetwork] = lambda _id: SharedNetwork()
    without_failover: Mapping[str, str] = {}
    data: DataFacts = DataFacts()
    digest_key: str = ""
    written: Collection[str] = ()


def compare(live: Release, wanted: Release, known: Circumstances) -> list[Effect]:
    """Return all that differs for a visitor, a task or its data."""
    is_way_back = Evidence.WAY_BACK in known.evidence
    lost = {name: changes for name, changes in known.by_hand.items() if changes.lost}
    effects = [
        *_service_effects(live, wanted, "earlier" if is_way_back else "new"),
        *value_effects(live, wanted, known.values, is_way_back=is_way_back, digest_key=known.digest_key),
        *address_effects(live, wanted),
        *name_effects(live, wanted, known.network_of),
        *guard_effects(live, wanted),
        *mount_effects(live, wanted, known.data),
        *database_effects(live, wanted, known.written, known.digest_key),
        *(_effect_on_changes_by_hand(live.specs[name], each, known.digest_key) for name, each in lost.items()),
        *_failover_effects(live, wanted, known.without_failover),
    ]
    if is_way_back:
        # in a deployment, only the command knows which ports its files open on purpose
        effects += [effect for *_, effect in opened_databases(live.specs.values(), wanted.specs.values())]
    return [replace(effect, evidence=(*effect.evidence, *known.evidence)) for effect in effects]


def _service_effects(live: Release, wanted: Release, age: str) -> Iterator[Effect]:
    for name in {**wanted.specs, **live.specs}:
        before, after = live.specs.get(name), wanted.specs.get(name)
        if before is None or after is None:
            yield Effect(service=name, text="new service" if before is None else "removed")
            continue
        if before != after:
            yield from (Effect(service=name, text=text) for text in _changes_of_spec(before, after, age))
        if live.runs.get(name) != wanted.runs.get(name):
            yield Effect(service=name, text="runs again")


def _failover_effects(live: Release, wanted: Release, reasons: Mapping[str, str]) -> Iterator[Effect]:
    """A deployment that changes nothing has no effects."""
    if live.specs != wanted.specs:
        yield from (Effect(service=name, text=f"can't fail over ({reason})") for name, reason in reasons.items())


def _changes_of_spec(before: ServiceSpec, after: ServiceSpec, age: str) -> Iterator[str]:
    old_image, new_image = image_of(before), image_of(after)
    if old_image != new_image:
        old_name, new_name = old_image.partition("@")[0], new_image.partition("@")[0]
        yield f"{age} image" if old_name == new_name else f"image {new_name}"
    settings = changed_settings(before, after)
    if "Replicas" in settings:
        yield f"{counted(replicas_of(after), 'replica')} instead of {replicas_of(before)}"
    if others := {_name_for_users(name) for name in settings if not name.startswith(_TOLD_OTHERWISE)}:
        yield f"changed settings ({listed_names(others)})"
    elif not settings and before.task_template.force_update < after.task_template.force_update:
        yield "restarts"


def _name_for_users(setting: str) -> str:
    """`Resources.Limits.MemoryBytes` becomes "resources"."""
    field, _, rest = setting.partition(".")
    if field == "Labels":
        return f"label {rest}"
    return _NAMES_IN_FILES.get(field) or re.sub(r"(?<=[a-z])(?=[A-Z])", " ", field).lower()


def _effect_on_changes_by_hand(live: ServiceSpec, changes: ChangesByHand, digest_key: str) -> Effect:
    service = live.name
    if changes.lost == ("Replicas",):
        return Effect(service=service, text="drops a scaling by hand")
    return Effect(
        kind=Kind.CHANGE_BY_HAND_GOES,
        service=service,
        text="drops a change by hand",
        loss=f"what {', '.join(changes.authors)} has changed by hand in {service}: {listed_names(changes.lost)}",
        remedy=f"to keep it, put it into the files; see `shoal service history {service}`",
        change=digest_of(digest_key, *map(settings_of(live).get, changes.lost)),
    )
