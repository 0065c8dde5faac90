"""What the services of a stack share while they are converted."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.compose.loading.cursor import Cursor
from shoal.compose.places import Places
from shoal.compose.problems import Problems
from shoal.language.port_addresses import PortKey
from shoal.lib.json_types import Json
from shoal.model.stacks.effects import Effect

Fields = Mapping[str, Cursor]


class Conversion:
    """The state of a conversion.

    Attributes:
        services, networks: full names by the names in the file.
        payloads: the same for each of `secret` and `config`.
        volumes: the same, with mount options; external volumes have none.
        folders: the sources of bind mounts that Compose would create, and that look like folders.
        written_paths: the sources of bind mounts that are writable in so many words.
    """

    def __init__(self, stack: str, problems: Problems, advice: Iterable[Effect], *, builds: bool) -> None:
        self.stack = stack
        self.builds = builds
        self.problems = problems
        self.advice = list(advice)
        self.places = Places()
        self.services: dict[str, str] = {}
        self.networks: dict[str, str] = {}
        self.payloads: dict[str, dict[str, str]] = {"secret": {}, "config": {}}
        self.volumes: dict[str, tuple[str, Json | None]] = {}
        self.networks_used: set[str] = set()
        self.folders: set[str] = set()
        self.written_paths: set[str] = set()
        # the names, as in the file, of the services that are steps of `pre_start`
        self.steps: set[str] = set()
        self.may_finish: list[str] = []
        self.port_count = 0
        self.ports_meant_public: set[tuple[str, PortKey]] = set()

    def warn(self, cursor: Cursor, text: str) -> None:
        self.advice.append(cursor.advice(text))
