"""The one table that says which effects are harmful. docs/reference/plans.md shows it to users."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum

from shoal.model.stacks.effects import Effect, Evidence, Kind


class Harm(IntEnum):
    # it gets a line
    NONE = 0
    # a person is asked, and a script is warned
    POSSIBLE = 1
    # a person is asked, and `shoal deploy` refuses a script
    CERTAIN = 2


_PAYLOADS = (Kind.SECRET_CHANGES, Kind.CONFIG_CHANGES)
_CHANGED_VALUES = (Kind.VARIABLE_CHANGES, *_PAYLOADS)

# The first row decides that has the effect's kind, and asks for no other evidence than the effect has.
_TABLE: tuple[tuple[tuple[Kind, ...], set[Evidence], Harm], ...] = (
    ((Kind.FILES_ARE_DELETED,), set(), Harm.CERTAIN),
    ((Kind.LOGIN_GOES,), {Evidence.SET_BY_HAND}, Harm.CERTAIN),
    ((Kind.DATA_MOUNT_GOES,), {Evidence.SEEMS_RENAMED}, Harm.CERTAIN),
    ((Kind.LOGIN_GOES, Kind.PROTECTION_ENDS, Kind.CHANGE_BY_HAND_GOES, Kind.COMMITS_GO), set(), Harm.POSSIBLE),
    ((Kind.ADDRESS_GOES, Kind.DATA_MOUNT_GOES), {Evidence.NAMED}, Harm.NONE),
    ((Kind.ADDRESS_GOES, Kind.DATA_MOUNT_GOES), set(), Harm.POSSIBLE),
    ((Kind.SHARED_NAME_GOES,), {Evidence.MENTIONED}, Harm.POSSIBLE),
    ((Kind.OTHER_PROGRAM_ON_DATA,), {Evidence.WAY_BACK}, Harm.POSSIBLE),
    ((Kind.OTHER_PROGRAM_ON_DATA,), {Evidence.EARLIER}, Harm.POSSIBLE),
    # a secret or a config
    ((Kind.SECRET_CHANGES,), {Evidence.WAY_BACK}, Harm.POSSIBLE),
    ((Kind.SECRET_CHANGES,), {Evidence.EARLIER}, Harm.POSSIBLE),
    (_PAYLOADS, {Evidence.SET_BY_HAND}, Harm.POSSIBLE),
    (_PAYLOADS, {Evidence.OF_OTHER_STACK}, Harm.POSSIBLE),
    # any value
    ((*_CHANGED_VALUES, Kind.VARIABLE_GOES), {Evidence.FROM_UNSET_VARIABLE}, Harm.POSSIBLE),
    (_CHANGED_VALUES, {Evidence.FROM_LOCAL_FILE, Evidence.WAY_BACK}, Harm.POSSIBLE),
    ((*_CHANGED_VALUES, Kind.OTHER_PROGRAM_ON_DATA), {Evidence.FROM_LOCAL_FILE, Evidence.SET_ELSEWHERE}, Harm.POSSIBLE),
    (_CHANGED_VALUES, {Evidence.FROM_ENVIRONMENT, Evidence.SET_ELSEWHERE, Evidence.EARLIER}, Harm.POSSIBLE),
    ((Kind.VARIABLE_GOES,), {Evidence.SET_HERE}, Harm.NONE),
    ((Kind.VARIABLE_GOES,), {Evidence.FROM_LOCAL_FILE}, Harm.POSSIBLE),
    # what the checkout lacks
    ((Kind.INPUT_IS_LACKING,), {Evidence.SET_HERE}, Harm.NONE),
    ((Kind.INPUT_IS_LACKING,), {Evidence.SEEMS_GENERATED}, Harm.NONE),
    ((Kind.INPUT_IS_LACKING,), {Evidence.MAY_BE_MEANT}, Harm.POSSIBLE),
    ((Kind.INPUT_IS_LACKING,), set(), Harm.CERTAIN),
)


def harm_of(effect: Effect) -> Harm:
    for kinds, evidence, harm in _TABLE:
        if effect.kind in kinds and evidence.issubset(effect.evidence):
            return harm
    return Harm.NONE


def harmful(effects: Iterable[Effect]) -> list[Effect]:
    """Return the harmful effects, the gravest first."""
    return sorted(filter(harm_of, effects), key=harm_of, reverse=True)
