"""What one backup saves, and under which names."""

from __future__ import annotations

import shlex

from shoal.core.data.backups.settings import BackupSettings
from shoal.core.data.copies.catalog import Catalog
from shoal.core.services.data_sources import has_slots, is_folder
from shoal.model.backups import BESIDE_DUMP, DUMP, FILES, STATE, Snapshot, slot_key
from shoal.model.base import Struct
from shoal.model.objects import Node, Service, node_name

# no service can have this name
SWARM = "(swarm)"


class Subject(Struct):
    """Volumes and folders that are saved together, or a dump; without a service, the swarm's state.

    Attributes:
        service, slot: the slot that leads the backup. Its record has that name, and a rehearsal starts its image.
        volumes: the volumes and the paths of folders; for a dump, those that may have the database.
        writers: the slots that write to them, by the name of the service.
        node: that of a global service's data, which no binding names. Its `slot` stands for that node.
        is_beside_dump: the slot leads the backup of a dump too.
    """

    settings: BackupSettings
    service: Service | None = None
    slot: int = 0
    volumes: tuple[str, ...] = ()
    writers: tuple[tuple[str, int], ...] = ()
    node: Node | None = None
    is_beside_dump: bool = False

    @property
    def name(self) -> str:
        return self.service.spec.name if self.service is not None else SWARM

    @property
    def hostname(self) -> str:
        """That of the node, if a global service leads the backup."""
        is_global = self.service is not None and not has_slots(self.service.spec)
        return node_name(self.node, self.node.id) if is_global and self.node is not None else ""

    @property
    def suffix(self) -> str:
        return BESIDE_DUMP if self.is_beside_dump else ""

    @property
    def key(self) -> str:
        """That of its record."""
        return slot_key(self.name, self.slot) + self.suffix

    @property
    def title(self) -> str:
        """What findings call it."""
        if self.hostname:
            return f"{self.name}.{self.hostname}"
        return f"{self.name}.{self.slot}{self.suffix}" if self.service is not None else "swarm"

    @property
    def names(self) -> tuple[str, ...]:
        """The names of its snapshots. A dump has that of the first volume, or of the service if there is none."""
        if not self.settings.command:
            return self.volumes or (self.name,)
        if self.volumes and not is_folder(self.volumes[0]):
            return self.volumes[:1]
        return (self.name,)

    @property
    def saved_volumes(self) -> tuple[str, ...]:
        """Those that count as backed up: a dump stands for the first only."""
        return self.volumes[:1] if self.settings.command else self.volumes

    def is_named(self, name: str) -> bool:
        """Whether a user may mean this backup by the name of a snapshot, a volume or a folder."""
        return name in (*self.names, *self.volumes)

    def node_of(self, catalog: Catalog, volume: str) -> str:
        """Return the node on which its writers have a volume, or nothing."""
        if self.node is not None:
            return self.node.id
        node_ids = (catalog.node_id(name, slot, volume) for name, slot in self.writers)
        return next(filter(None, node_ids), "")

    def node_id(self, catalog: Catalog) -> str:
        """Return the node of the first volume that is on one, or nothing."""
        return next(filter(None, (self.node_of(catalog, volume) for volume in self.volumes)), "")

    @property
    def backup_command(self) -> str:
        """What a user types to back it up."""
        if self.service is None:
            return "shoal volume backup --swarm"
        return f"shoal volume backup {shlex.quote(self.names[0])}"

    def snapshots(self, run: str) -> tuple[Snapshot, ...]:
        """Return the snapshots that one backup makes."""
        if self.service is None:
            kind = STATE
        elif self.settings.command:
            kind = DUMP
        else:
            kind = FILES
        return tuple(
            Snapshot(kind=kind, volume=name, service_name=self.name, slot=self.slot, run=run, hostname=self.hostname)
            for name in self.names
        )
