"""The effects on variables, secrets, configs, the project's files, and the programs that work on data."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from shoal.core.effects.harm import level_of
from shoal.core.effects.keys import digest_of
from shoal.core.effects.ledger import ValueEvidence
from shoal.core.effects.release import CONFIG, FILES, PROGRAM, SECRET, VARIABLE, Release, ValueKey, image_of
from shoal.core.effects.wording import listed_names, shown_path
from shoal.core.services.database_images import has_same_data_format
from shoal.core.services.defaults import container_of
from shoal.language.confidential import is_shown_in_plans
from shoal.model.base import replace
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence, Kind, Level


class _Verb(NamedTuple):
    of_one: str
    of_several: str


_IS_NEW, _IS_REMOVED = _Verb("is new", "are new"), _Verb("is removed", "are removed")
_CHANGES, _BECOMES_BLANK = _Verb("changes", "change"), _Verb("becomes blank", "become blank")
_RETURNS = _Verb("returns to an earlier value", "return to earlier values")
_KINDS_OF_CHANGES = {VARIABLE: Kind.VARIABLE_CHANGES, SECRET: Kind.SECRET_CHANGES, CONFIG: Kind.CONFIG_CHANGES}


def value_effects(
    live: Release, wanted: Release, known: Mapping[ValueKey, ValueEvidence], *, is_way_back: bool, digest_key: str
) -> Iterator[Effect]:
    """Values of one service that fare alike share an effect. `digest_key` keeps keys from confirming a guess."""
    lasting_services = {"", *(live.specs.keys() & wanted.specs.keys())}
    groups: dict[tuple[str, str, _Verb, ValueEvidence], list[str]] = defaultdict(list)
    for key in {**wanted.values, **live.values}:
        before, after = live.values.get(key), wanted.values.get(key)
        if before == after or key.service not in lasting_services:
            continue
        about = known.get(key, ValueEvidence())
        if is_way_back:
            short = [Evidence.SHORT] if _is_short(key, after) else []
            about = about._replace(evidence=(*about.evidence, Evidence.WAY_BACK, Evidence.EARLIER, *short))
        verb = _verb(before, after, about)
        # a secret has only begun or ceased to be mounted, or a service to have data
        is_only_bookkeeping = None in (before, after) and (not key.service or key.kind == PROGRAM)
        if not is_only_bookkeeping:
            groups[key.kind, key.service, verb, about].append(key.name)
    for (kind, service, verb, about), names in groups.items():
        if kind == PROGRAM:
            yield _effect_on_data(live.specs[service], wanted.specs[service], about)
            continue
        keys = [ValueKey(kind, service, name) for name in sorted(names)]
        change = digest_of(digest_key, *((live.values.get(key), wanted.values.get(key)) for key in keys))
        yield replace(_effect(kind, service, names, verb, about), change=change)


def _is_short(key: ValueKey, value: bytes | None) -> bool:
    return key.kind == VARIABLE and value is not None and is_shown_in_plans(key.name, value.decode(errors="replace"))


def _verb(before: bytes | None, after: bytes | None, about: ValueEvidence) -> _Verb:
    if before is None:
        return _IS_NEW
    if after is None:
        return _IS_REMOVED
    if not after:
        return _BECOMES_BLANK
    return _RETURNS if Evidence.EARLIER in about.evidence else _CHANGES


def _effect(kind: str, service: str, names: list[str], verb: _Verb, about: ValueEvidence) -> Effect:
    subject = listed_names(map(shown_path, names) if kind == FILES else names)
    if kind in (SECRET, CONFIG):
        subject = f"{kind}{'s' * (len(names) > 1)} {subject}"
    if kind == FILES and verb == _RETURNS:
        verb = _CHANGES
    what_happens = verb.of_one if len(names) == 1 else verb.of_several
    text = f"{subject} {what_happens}"
    if kind == VARIABLE and verb in (_IS_REMOVED, _BECOMES_BLANK):
        effect_kind = Kind.VARIABLE_GOES
    elif kind != FILES and verb in (_CHANGES, _RETURNS):
        effect_kind = _KINDS_OF_CHANGES[kind]
    else:
        return Effect(service=service, text=text)
    loss = f"the live value of {subject}, which {what_happens}{_setter_text(about)}"
    remedy = _remedy(about)
    return Effect(
        kind=effect_kind,
        service=service,
        text=text,
        loss=loss,
        remedy=remedy,
        evidence=about.evidence,
        names=tuple(sorted(names)),
    )


def _setter_text(about: ValueEvidence) -> str:
    if Evidence.OF_OTHER_STACK in about.evidence:
        return " (it belongs to another stack)"
    if Evidence.SET_BY_HAND in about.evidence:
        return " (it was set by hand)"
    if Evidence.SET_ELSEWHERE in about.evidence and about.author:
        return f" ({about.author} has set it from elsewhere)"
    return ""


def _remedy(about: ValueEvidence) -> str:
    if Evidence.OF_OTHER_STACK in about.evidence:
        return "give it another `name:`, or declare it as external"
    if Evidence.WAY_BACK in about.evidence:
        return "check that the earlier value hasn't been revoked"
    if Evidence.FROM_UNSET_VARIABLE in about.evidence:
        return "the file asks for a variable that isn't set here: set it in .env"
    if Evidence.FROM_LOCAL_FILE in about.evidence:
        return "no commit explains that: check that your files outside git are up to date"
    if Evidence.FROM_ENVIRONMENT in about.evidence:
        return "no commit explains that: check that your environment is up to date"
    return "check that the new value hasn't been revoked"


def _effect_on_data(before: ServiceSpec, after: ServiceSpec, about: ValueEvidence) -> Effect:
    is_same_image, evidence = image_of(before) == image_of(after), about.evidence
    if is_same_image:
        evidence = (*evidence, Evidence.SAME_IMAGE)
    elif has_same_data_format(before, after):
        evidence = (*evidence, Evidence.SAME_DATA_FORMAT)
    effect = Effect(kind=Kind.OTHER_PROGRAM_ON_DATA, service=after.name, text="keeps its data", evidence=evidence)
    if level_of(effect) == Level.LINE:
        return effect
    verb = "returns to an earlier" if Evidence.EARLIER in evidence else "gets another"
    # no two builds have the same digest, so the names of the images must do
    programs = [(each.image.partition("@")[0], each.command, each.args) for each in map(container_of, (before, after))]
    return replace(
        effect,
        text=f"{after.name} {verb} {'command' if is_same_image else 'image'}, which may not be able to read its data",
        remedy="check that it can, and that your files are up to date",
        change=digest_of(*programs),
    )
