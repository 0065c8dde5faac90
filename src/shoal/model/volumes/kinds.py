"""What a volume or folder holds (adr/0022)."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct


class VolumeKind(StrEnum):
    """In the order of the care that they get, most first."""

    DATABASE = "database"
    OTHER = "other"
    FILES = "files"


class Sighting(Struct):
    """What a node has seen in a volume or folder. Paths are relative to it, and empty if there is no such thing.

    Attributes:
        server_directory: has the files of a database server.
        server_version: the major version that has written those, if they say so.
        database_file: of a database without a server, such as SQLite.
        has_lasting_lock: a task has held one lock for several seconds.
        is_unwritten: it is there, and has nothing in it.
    """

    server_directory: bytes = b""
    server_version: str = ""
    database_file: bytes = b""
    has_lasting_lock: bool = False
    is_unwritten: bool = False
