"""What a change of a stack does to production, in the user's terms. See docs/adr/0019-one-plan.md.

Kinds and evidence travel as plain strings, so that a client can show those of a later manager.
"""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Spec, Struct

# each job has a new clone, so all count as one sender
CI_SENDER = "ci"


class Kind(StrEnum):
    # what no row of the table of harm is about, such as a new image or a new address
    OTHER = "other"
    # of a route; a published port only gets a line
    ADDRESS_GOES = "address-goes"
    DATABASE_OPENS = "database-opens"
    # on a network that services of other stacks are on
    SHARED_NAME_GOES = "shared-name-goes"
    LOGIN_GOES = "login-goes"
    # an allow list, a backup or a lease
    PROTECTION_ENDS = "protection-ends"
    MAINTENANCE_ENDS = "maintenance-ends"
    DATA_MOUNT_GOES = "data-mount-goes"
    # a service with data gets another image or command
    OTHER_PROGRAM_ON_DATA = "other-program-on-data"
    FILES_ARE_DELETED = "files-are-deleted"
    # a failover goes on from a standby copy
    WRITES_ARE_LOST = "writes-are-lost"
    VARIABLE_CHANGES = "variable-changes"
    # it is removed or becomes blank
    VARIABLE_GOES = "variable-goes"
    # the files use one that has neither a value nor a default
    VARIABLE_IS_UNSET = "variable-is-unset"
    IGNORED_OVERRIDE = "ignored-override"
    COMPARISON_FAILS = "comparison-fails"
    SECRET_CHANGES = "secret-changes"  # noqa: S105
    CONFIG_CHANGES = "config-changes"
    CHANGE_BY_HAND_GOES = "change-by-hand-goes"
    # the live release had a file, a value or a choice that this checkout lacks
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
    OF_OTHER_STACK = "of-other-stack"
    # the stack has had the new value before
    EARLIER = "earlier"
    # it has never had it, and a job of CI brings it
    NEW_FROM_CI = "new-from-ci"
    # about the command: it is a rollback, or it names the setting that it changes
    WAY_BACK = "way-back"
    NAMED = "named"
    # the settings of another stack's service contain the name that goes
    MENTIONED = "mentioned"
    # the whole service goes, and the kinds of its volumes wouldn't keep an automatic undo from that
    UNDO_REMOVES_SERVICE = "undo-removes-service"


class Effect(Spec):
    """It has names, and never a value.

    `text`: for the summary, after the name of its `service` if it has one. `loss` continues the words "production
    loses", in case the effect is harmful; without it, `text` is the whole warning. `names`: of the values that change.
    """

    text: str
    kind: str = Kind.OTHER
    service: str = ""
    loss: str = ""
    remedy: str = ""
    evidence: tuple[str, ...] = ()
    names: tuple[str, ...] = ()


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


class ValueLedger(Struct):
    """The keyed digests of the values that a stack has had, by their keys, oldest first."""

    digest_key: str = ""
    values: dict[str, tuple[KnownValue, ...]] = {}
