"""What the jobs, the members and the archive tell each other, as JSON."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field, fields
from datetime import UTC, datetime
from typing import Self

FROM_VOLUME = "volume"
# a value of `from`; the full name of a service always has an underscore
FROM_NOTHING = "nothing"
READ, WRITE, REPLICATION = ACCESSES = ("read", "write", "replication")
# with a role's name, the file that has its password
ROLE_FILE_PREFIX = "recipe-role-"
# begins the lines of a job's log that a deployment shows
NOTE = "note: "
HOUR_SECONDS, DAY_SECONDS = 3600, 86400


class Failure(Exception):
    """Has a text for the user. `option`: the one in the file that it is about."""

    def __init__(self, text: str, option: str = "") -> None:
        super().__init__(text)
        self.option = option


@dataclass(frozen=True)
class Record:
    def encode(self) -> str:
        # Shoal would take two braces in a variable for a template
        return json.dumps(asdict(self), sort_keys=True).replace("{{", r"\u007b\u007b")

    @classmethod
    def decode(cls, text: str | bytes) -> Self:
        """Ignore the fields of later versions."""
        known = {each.name for each in fields(cls)}
        return cls(**{name: value for name, value in json.loads(text).items() if name in known})


@dataclass(frozen=True)
class Settings(Record):
    """The options that members read when they start."""

    user: str
    database: str
    is_superuser: bool
    parameters: dict[str, str]
    packages: list[str]
    keep_days: int
    # the generation for which the volume of a plain service is mounted
    volume_import: int = 0


@dataclass(frozen=True)
class Wish(Record):
    """The options that a job carries out while the members run. Times are seconds since 1970; 0 is none.

    `roles`: the access of each further role. `verifiers`: of their passwords; the job adds them for the member.
    """

    version: int
    members: int = 1
    generation: int = 1
    source: str = ""
    at: float = 0
    imported: str = ""
    extensions: tuple[str, ...] = ()
    roles: dict[str, str] = field(default_factory=dict)
    verifiers: dict[str, str] = field(default_factory=dict)

    @property
    def origin(self) -> str:
        parts = {"import": self.imported, "from": self.source, "at": time_text(self.at) if self.at else ""}
        return ", ".join(f"{option}: {value}" for option, value in parts.items() if value)


@dataclass(frozen=True)
class History(Record):
    """Of two ids, the later history has the greater.

    Attributes:
        provenance: where its data came from, for the user. `is_recovery`: nobody has asked for that.
        directory_id: if it has branched off another history, the id of the directory that it has taken over.
        paused_by: the slot for whose upgrade all members stop.
        incident, incident_at: the last thing that was mended, but that a person should know.

    Only in the archive's copy:
        saved_until, saved_segment: the last mark whose chain was unbroken. A later break doesn't lower them, so that
            a restore notices when it falls short.
        quiet_until: nothing was committed between that mark and this time.
        chain_since: a backup that has begun before this time doesn't count for new marks.
        backup_files: as JSON, how many files the backups of the newest chains have when they are complete.
        reported_segment: holes up to this segment have been incidents.
    """

    id: str
    generation: int
    version: int
    members: int
    origin: str = ""
    began_at: float = 0
    is_rehearsal: bool = False
    saved_until: float = 0
    saved_segment: str = ""
    paused_by: int = 0
    provenance: str = ""
    is_recovery: bool = False
    directory_id: str = ""
    incident: str = ""
    incident_at: float = 0
    quiet_until: float = 0
    chain_since: int = 0
    backup_files: str = ""
    reported_segment: str = ""

    @property
    def safe_until(self) -> float:
        return max(self.saved_until, self.quiet_until)

    def target_for(self, at: float) -> float:
        """Return a time with the same data that a restore can reach: PostgreSQL needs a commit after it."""
        return min(at, self.saved_until)


@dataclass(frozen=True)
class Report(Record):
    """What a member says about itself. `failure` and `option` are the outcome of the order `order_id`."""

    slot: int
    fingerprint: str
    encoded_history: str = ""
    has_data: bool = False
    is_ready: bool = False
    is_primary: bool = False
    is_busy: bool = False
    waits_because: str = ""
    order_id: str = ""
    failure: str = ""
    option: str = ""
    free_bytes: int | None = None
    data_bytes: int = 0

    @property
    def history(self) -> History | None:
        return History.decode(self.encoded_history) if self.encoded_history else None


@dataclass(frozen=True)
class Order(Record):
    id: str
    encoded_wish: str


def time_text(seconds: float) -> str:
    """Return a time as the option `at` and PostgreSQL take it."""
    return datetime.fromtimestamp(seconds, UTC).isoformat(" ").removesuffix(":00")
