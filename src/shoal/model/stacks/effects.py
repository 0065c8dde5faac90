"""All that a command says about a change. See docs/adr/0030-all-that-a-command-says-is-an-effect.md.

Kinds and evidence travel as plain strings, so that a client can show those of a later manager.
"""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Spec, Struct

# each job has a new clone, so all count as one sender
CI_SENDER = "ci"


class Level(StrEnum):
    # said whenever it holds
    LINE = "line"
    # said once
    ADVICE = "advice"
    # a person is asked, and a script needs its key
    HARM = "harm"
    REFUSAL = "refusal"


class Kind(StrEnum):
    # what no row of the table of harm is about, such as a new image or a new address
    OTHER = "other"
    # a line that is a sentence of its own, about something that the user may not expect
    CAUTION = "caution"
    # advice about what the files say, which every deployment finds again while it holds
    SETTING = "setting"
    # other advice
    HINT = "hint"
    # no flag gets past it
    OBSTACLE = "obstacle"
    # of a route; a published port only gets a line
    ADDRESS_GOES = "address-goes"
    DATABASE_OPENS = "database-opens"
    # on a network that services of other stacks are on
    SHARED_NAME_GOES = "shared-name-goes"
    LOGIN_GOES = "login-goes"
    # an allow list, a backup or a lease; or a port opens beside a route
    PROTECTION_ENDS = "protection-ends"
    MAINTENANCE_ENDS = "maintenance-ends"
    DATA_MOUNT_GOES = "data-mount-goes"
    # a service with data gets another image or command
    OTHER_PROGRAM_ON_DATA = "other-program-on-data"
    FILES_ARE_DELETED = "files-are-deleted"
    # a failover goes on from a standby copy, or a stack from the data of another
    WRITES_ARE_LOST = "writes-are-lost"
    VARIABLE_CHANGES = "variable-changes"
    # it is removed or becomes blank
    VARIABLE_GOES = "variable-goes"
    # the files use one that has neither a value nor a default
    VARIABLE_IS_UNSET = "variable-is-unset"
    # a file that git ignores, or the shell, overrides what the commit or the swarm says
    IGNORED_OVERRIDE = "ignored-override"
    COMPARISON_FAILS = "comparison-fails"
    SECRET_CHANGES = "secret-changes"  # noqa: S105
    CONFIG_CHANGES = "config-changes"
    # a rollback is one too
    CHANGE_BY_HAND_GOES = "change-by-hand-goes"
    # the live release had a file, a value or a choice that this checkout lacks; or it has a file only encrypted
    INPUT_IS_LACKING = "input-is-lacking"
    COMMITS_GO = "commits-go"


class Evidence(StrEnum):
    # no commit explains the new value, which comes from there
    FROM_LOCAL_FILE = "from-local-file"
    FROM_ENVIRONMENT = "from-environment"
    FROM_STORED_VARIABLE = "from-stored-variable"
    FROM_UNSET_VARIABLE = "from-unset-variable"
    # where the live value or file came from
    SET_HERE = "set-here"
    SET_ELSEWHERE = "set-elsewhere"
    SET_BY_HAND = "set-by-hand"
    # a job of CI has set the variable, and another one leaves it out
    DROPPED_BY_CI = "dropped-by-ci"
    OF_OTHER_STACK = "of-other-stack"
    # the stack has had the new value before
    EARLIER = "earlier"
    # it has never had it, and a job of CI brings it
    NEW_FROM_CI = "new-from-ci"
    # the new value is so short that it is no password
    SHORT = "short"
    # of the program on some data: only its command changes, or only the patch release of PostgreSQL
    SAME_IMAGE = "same-image"
    SAME_DATA_FORMAT = "same-data-format"
    # of a mount that goes: its nodes have seen nothing in it, or its service goes and nothing needs its files
    UNWRITTEN = "unwritten"
    UNCLAIMED = "unclaimed"
    # about the command: it is a rollback, or it names the setting that it changes
    WAY_BACK = "way-back"
    NAMED = "named"
    # the settings of another stack's service contain the name that goes
    MENTIONED = "mentioned"
    # the whole service goes, and the kinds of its volumes wouldn't keep an automatic undo from that
    UNDO_REMOVES_SERVICE = "undo-removes-service"


class Place(Spec):
    """Where a file says something. `path`: its keys, such as `services.web.ports[0]`. What is unknown is empty."""

    file: str = ""
    line: int = 0
    path: str = ""

    @property
    def text(self) -> str:
        line = f"{self.file}:{self.line}" if self.file and self.line else self.file
        return ": ".join(filter(None, (line, self.path)))


class Effect(Spec):
    """It has names, and never a value. `core/effects/harm.py` gives it its level, and `keys.py` its key.

    Attributes:
        text: for the summary, after the name of its `service` if it has one.
        loss: continues the words "production loses", in case it is harmful. Without it, `text` is the whole warning.
        names: of the values, addresses or volumes that change.
        change: tells this change from another one with the same words. It only enters the key.
        object_kind, name: the object that a sentence is about.
        topic, detail: its setting, by which the command finds the `place`; see `compose/places.py`.
    """

    text: str
    kind: str = Kind.OTHER
    service: str = ""
    loss: str = ""
    remedy: str = ""
    evidence: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    change: str = ""
    object_kind: str = "service"
    name: str = ""
    topic: str = ""
    detail: str = ""
    place: Place = Place()


def obstacle(name: str, text: str, topic: str = "", detail: str = "", object_kind: str = "service") -> Effect:
    return Effect(kind=Kind.OBSTACLE, text=text, object_kind=object_kind, name=name, topic=topic, detail=detail)


def caution(text: str, name: str = "", topic: str = "", detail: str = "", object_kind: str = "service") -> Effect:
    return Effect(kind=Kind.CAUTION, text=text, object_kind=object_kind, name=name, topic=topic, detail=detail)


def hint(text: str, name: str = "", topic: str = "", detail: str = "", object_kind: str = "service") -> Effect:
    return Effect(kind=Kind.HINT, text=text, object_kind=object_kind, name=name, topic=topic, detail=detail)


def file_advice(text: str, file: str = "", line: int = 0, path: str = "") -> Effect:
    return Effect(kind=Kind.SETTING, text=text, place=Place(file=file, line=line, path=path))


class RemovalPlan(Spec):
    """Why objects can't be removed, and what removing them does."""

    obstacles: tuple[str, ...] = ()
    effects: tuple[Effect, ...] = ()


class ValueOrigins(Spec):
    """What a client knows about the values that it deploys.

    `sender`: the same for all deployments of one clone, of one folder without git, or of CI. `by_key`: the evidence
    about each value that no commit explains, by the keys of `core/effects/release.py`.
    """

    sender: str = ""
    is_clone: bool = False
    by_key: dict[str, str] = {}


class KnownValue(Struct):
    """`sender` is empty if a person has set the value by hand."""

    digest: bytes
    sender: str = ""
    author: str = ""
    is_from_local_file: bool = False


class DatabasePasswords(Struct):
    """The keyed digests of the passwords that the last server of a volume had, by their variables."""

    digest_key: str
    digests: dict[str, str]


class ValueLedger(Struct):
    """The keyed digests of the values that a stack has had, by their keys, oldest first."""

    digest_key: str = ""
    values: dict[str, tuple[KnownValue, ...]] = {}
