"""The one table that says which level an effect has. docs/reference/plans.md shows it to users."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.model.stacks.effects import Effect, Evidence, Kind, Level

_HARMFUL, _PLAIN = Level.HARM, Level.LINE
_PAYLOADS = (Kind.SECRET_CHANGES, Kind.CONFIG_CHANGES)
_CHANGED_VALUES = (Kind.VARIABLE_CHANGES, *_PAYLOADS)
_VALUES_AND_PROGRAMS = (*_CHANGED_VALUES, Kind.OTHER_PROGRAM_ON_DATA)

# The first row decides that has the effect's kind, and asks for no other evidence than the effect has.
_TABLE: tuple[tuple[tuple[Kind, ...], set[Evidence], Level], ...] = (
    ((Kind.OBSTACLE,), set(), Level.REFUSAL),
    ((Kind.SETTING, Kind.HINT), set(), Level.ADVICE),
    ((Kind.FILES_ARE_DELETED, Kind.CHANGE_BY_HAND_GOES, Kind.COMMITS_GO), set(), _HARMFUL),
    ((Kind.VARIABLE_IS_UNSET, Kind.IGNORED_OVERRIDE, Kind.COMPARISON_FAILS), set(), _HARMFUL),
    # who can reach what
    ((Kind.LOGIN_GOES, Kind.PROTECTION_ENDS, Kind.DATABASE_OPENS), set(), _HARMFUL),
    ((Kind.ADDRESS_GOES, Kind.MAINTENANCE_ENDS), {Evidence.NAMED}, _PLAIN),
    ((Kind.ADDRESS_GOES, Kind.MAINTENANCE_ENDS), {Evidence.WAY_BACK}, _PLAIN),
    ((Kind.MAINTENANCE_ENDS,), {Evidence.SET_BY_HAND}, _HARMFUL),
    ((Kind.ADDRESS_GOES,), set(), _HARMFUL),
    ((Kind.SHARED_NAME_GOES,), {Evidence.MENTIONED}, _HARMFUL),
    # data
    ((Kind.WRITES_ARE_LOST,), set(), _HARMFUL),
    ((Kind.DATA_MOUNT_GOES,), {Evidence.NAMED}, _PLAIN),
    ((Kind.DATA_MOUNT_GOES,), {Evidence.WAY_BACK, Evidence.UNDO_REMOVES_SERVICE}, _PLAIN),
    ((Kind.DATA_MOUNT_GOES,), {Evidence.UNWRITTEN}, _PLAIN),
    ((Kind.DATA_MOUNT_GOES,), {Evidence.UNCLAIMED}, _PLAIN),
    ((Kind.DATA_MOUNT_GOES,), set(), _HARMFUL),
    ((Kind.OTHER_PROGRAM_ON_DATA,), {Evidence.SAME_IMAGE, Evidence.EARLIER}, Level.ADVICE),
    ((Kind.OTHER_PROGRAM_ON_DATA,), {Evidence.SAME_DATA_FORMAT}, _PLAIN),
    ((Kind.OTHER_PROGRAM_ON_DATA,), {Evidence.EARLIER}, _HARMFUL),
    # values
    ((Kind.SECRET_CHANGES,), {Evidence.EARLIER}, _HARMFUL),
    ((Kind.CONFIG_CHANGES,), {Evidence.SET_BY_HAND}, _HARMFUL),
    (_PAYLOADS, {Evidence.OF_OTHER_STACK}, _HARMFUL),
    ((*_CHANGED_VALUES, Kind.VARIABLE_GOES), {Evidence.FROM_UNSET_VARIABLE}, _HARMFUL),
    (_VALUES_AND_PROGRAMS, {Evidence.NEW_FROM_CI}, _PLAIN),
    ((Kind.SECRET_CHANGES,), {Evidence.SET_BY_HAND}, _HARMFUL),
    ((Kind.VARIABLE_CHANGES,), {Evidence.WAY_BACK, Evidence.SHORT}, _PLAIN),
    (_CHANGED_VALUES, {Evidence.FROM_LOCAL_FILE, Evidence.WAY_BACK}, _HARMFUL),
    (_VALUES_AND_PROGRAMS, {Evidence.FROM_LOCAL_FILE, Evidence.SET_ELSEWHERE}, _HARMFUL),
    (_CHANGED_VALUES, {Evidence.FROM_ENVIRONMENT, Evidence.SET_ELSEWHERE, Evidence.EARLIER}, _HARMFUL),
    ((Kind.VARIABLE_GOES,), {Evidence.SET_HERE}, _PLAIN),
    ((Kind.VARIABLE_GOES,), {Evidence.DROPPED_BY_CI}, _PLAIN),
    ((Kind.VARIABLE_GOES,), {Evidence.FROM_LOCAL_FILE}, _HARMFUL),
    # what the checkout lacks
    ((Kind.INPUT_IS_LACKING,), set(), _HARMFUL),
)


def level_of(effect: Effect) -> Level:
    for kinds, evidence, level in _TABLE:
        if effect.kind in kinds and evidence.issubset(effect.evidence):
            return level
    return _PLAIN


def at_level(level: Level, effects: Iterable[Effect]) -> list[Effect]:
    return [effect for effect in effects if level_of(effect) == level]


def is_harmful(effect: Effect) -> bool:
    return level_of(effect) == Level.HARM


def harmful(effects: Iterable[Effect]) -> list[Effect]:
    return at_level(Level.HARM, effects)
