"""The index of a node's images: an SQLite database under the image root, which several daemons may share.

Tables: images (config, manifest), layers (diff id → directory), names, which tags a deployment's build has set and
from which inputs, which digests came from other nodes rather than from a registry, which images are
copies of theirs, which were removed while stopped containers still need their layers, which were only pulled for tasks,
and the plain tars that blobs of those stand for.

SQLite's data version reveals changes made by other daemons. All methods are quick, but those that write wait for the
disk.
"""

from __future__ import annotations

import fcntl
import sqlite3
import threading
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from shoal.engine.images.formats import record_of
from shoal.lib.disk import database_space
from shoal.model.base import Struct, replace
from shoal.model.containers.container import ImageRecord

FORMAT = 1
_BUSY_SECONDS = 30.0
_SCHEMA = """
CREATE TABLE IF NOT EXISTS images (id TEXT PRIMARY KEY, manifest_digest TEXT NOT NULL, config BLOB NOT NULL,
    size INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS layers (number INTEGER PRIMARY KEY AUTOINCREMENT, diff_id TEXT UNIQUE NOT NULL,
    size INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS tags (reference TEXT PRIMARY KEY, image_id TEXT NOT NULL, tagged_at_ns INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS deployment_tags (reference TEXT PRIMARY KEY, tagged_at_ns INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS build_inputs (reference TEXT PRIMARY KEY, tagged_at_ns INTEGER NOT NULL,
    inputs BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS digests (reference TEXT PRIMARY KEY, image_id TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS swarm_digests (reference TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS retired (image_id TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS copies (image_id TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS fetched (image_id TEXT PRIMARY KEY, fetched_at_ns INTEGER NOT NULL,
    used_at_ns INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS plain_forms (digest TEXT PRIMARY KEY, diff_id TEXT NOT NULL, size INTEGER NOT NULL);
"""
_DIGITS = "0123456789abcdefghijklmnopqrstuvwxyz"


class Layer(Struct):
    """An unpacked layer; `directory` is its short name in the layer root."""

    diff_id: str
    directory: str
    size: int


def short_name(number: int) -> str:
    """Return the directory name for a layer number. It is short because overlayfs options must fit in one page."""
    text = ""
    while number:
        number, digit = divmod(number, 36)
        text = _DIGITS[digit] + text
    return text or "0"


@contextmanager
def _one_at_a_time(path: Path) -> Iterator[None]:
    """Prevent other daemons from opening and closing the database: SQLite doesn't wait while the journal mode
    changes.
    """
    with path.open("ab") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


class Index:
    """Raises sqlite3.Error if the disk fails."""

    def __init__(self, path: Path) -> None:
        self._lock = threading.RLock()
        self._door = path.with_name(f"{path.name}.lock")
        self._path = path
        with _one_at_a_time(self._door):
            self._connection = database_space.connect(path, _BUSY_SECONDS)
            self._connection.execute("PRAGMA synchronous=FULL")
            self._connection.executescript(_SCHEMA)
            if self._connection.execute("PRAGMA user_version").fetchone()[0] != FORMAT:
                self._connection.execute(f"PRAGMA user_version={FORMAT}")
            database_space.after_opening(path)
        self._tags_of_deployments: Counter[str] = Counter()
        self._seen_version = -1
        self._records: dict[str, ImageRecord] = {}
        self._retired: dict[str, ImageRecord] = {}
        self._manifests: dict[str, str] = {}
        self._names: dict[str, str] = {}
        self._swarm_digests: frozenset[str] = frozenset()

    def close(self) -> None:
        """Close the database."""
        with self._lock, ExitStack() as door:
            # on a disk that has become read-only nothing changes any more
            with suppress(OSError):
                door.enter_context(_one_at_a_time(self._door))
            database_space.before_closing(self._path)
            self._connection.close()

    @contextmanager
    def _write(self) -> Iterator[sqlite3.Connection]:
        with self._lock:
            self._connection.execute("BEGIN IMMEDIATE")
            try:
                yield self._connection
                self._connection.execute("COMMIT")
            except BaseException:
                # a full disk may already have ended the transaction
                if self._connection.in_transaction:
                    self._connection.execute("ROLLBACK")
                raise
            self._seen_version = -1

    def _refresh(self) -> None:
        version = self._connection.execute("PRAGMA data_version").fetchone()[0]
        if version == self._seen_version:
            return
        tags: dict[str, list[tuple[str, int]]] = {}
        self._names.clear()
        for reference, image, tagged in self._connection.execute("SELECT reference, image_id, tagged_at_ns FROM tags"):
            tags.setdefault(image, []).append((reference, tagged))
            self._names[reference] = image
        digests: dict[str, list[str]] = {}
        for reference, image in self._connection.execute("SELECT reference, image_id FROM digests"):
            digests.setdefault(image, []).append(reference)
            self._names[reference] = image
        # with the time, since any later tagging ends that
        of_deployments = set(self._connection.execute("SELECT reference, tagged_at_ns FROM deployment_tags"))
        records, self._manifests = {}, {}
        for image, manifest, config, size in self._connection.execute("SELECT * FROM images"):
            named = sorted(tags.get(image, ()))
            records[image] = replace(
                record_of(config, size),
                tags=tuple(reference for reference, _ in named),
                digests=tuple(sorted(digests.get(image, ()))),
                tagged_at_ns=max((at for _, at in named), default=0),
                deployment_tags=tuple(reference for reference, at in named if (reference, at) in of_deployments),
            )
            self._manifests[image] = manifest
        self._swarm_digests = frozenset(
            reference for (reference,) in self._connection.execute("SELECT reference FROM swarm_digests")
        )
        retired = [image for (image,) in self._connection.execute("SELECT image_id FROM retired")]
        self._retired = {image: records.pop(image) for image in retired if image in records}
        self._records = records
        self._seen_version = version

    def records(self) -> dict[str, ImageRecord]:
        """Return all images by id; their names are canonical."""
        with self._lock:
            self._refresh()
            return self._records

    def retired(self) -> dict[str, ImageRecord]:
        """Return the images that were removed while containers still needed them, by id."""
        with self._lock:
            self._refresh()
            return self._retired

    def records_by_manifest(self) -> tuple[tuple[str, ImageRecord], ...]:
        """Return all images, each after the digest of its manifest."""
        with self._lock:
            self._refresh()
            return tuple((self._manifests[image_id], record) for image_id, record in self._records.items())

    def find_name(self, canonical: str) -> str | None:
        """Return the image id for a canonical name with tag or digest."""
        with self._lock:
            self._refresh()
            return self._names.get(canonical)

    def swarm_digests(self) -> frozenset[str]:
        """Return the digest names that no registry has confirmed: from other nodes of the swarm, or from a user."""
        with self._lock:
            self._refresh()
            return self._swarm_digests

    def manifest_digest(self, image_id: str) -> str:
        with self._lock:
            self._refresh()
            return self._manifests[image_id]

    def config(self, image_id: str) -> bytes:
        """Return the config of an image, byte for byte."""
        with self._lock:
            row = self._connection.execute("SELECT config FROM images WHERE id=?", (image_id,)).fetchone()
            return bytes(row[0])

    def layer(self, diff_id: str) -> Layer | None:
        """Return an unpacked layer."""
        with self._lock:
            query = "SELECT number, size FROM layers WHERE diff_id=?"
            row = self._connection.execute(query, (diff_id,)).fetchone()
            return Layer(diff_id=diff_id, directory=short_name(row[0]), size=row[1]) if row else None

    def layers(self) -> tuple[Layer, ...]:
        """Return all unpacked layers."""
        with self._lock:
            rows = self._connection.execute("SELECT number, diff_id, size FROM layers").fetchall()
            return tuple(
                Layer(diff_id=diff_id, directory=short_name(number), size=size) for number, diff_id, size in rows
            )

    def next_layer_number(self) -> int:
        """Reserve a number for a new layer. Numbers are never reused."""
        with self._write() as connection:
            cursor = connection.execute("INSERT INTO layers (diff_id, size) VALUES ('reserved', 0)")
            connection.execute("DELETE FROM layers WHERE number=?", (cursor.lastrowid,))
            return int(cursor.lastrowid or 0)

    def add_layer(self, number: int, diff_id: str, size: int) -> None:
        """Add a layer that is unpacked and synced to disk."""
        with self._write() as connection:
            connection.execute("INSERT INTO layers (number, diff_id, size) VALUES (?, ?, ?)", (number, diff_id, size))

    def remove_layer(self, diff_id: str) -> None:
        with self._write() as connection:
            connection.execute("DELETE FROM layers WHERE diff_id=?", (diff_id,))
            connection.execute("DELETE FROM plain_forms WHERE diff_id=?", (diff_id,))

    def add_plain_form(self, digest: str, diff_id: str, size: int) -> None:
        """Record the digest and size of a blob's plain tar, whose skeleton is on disk."""
        with self._write() as connection:
            for each in {digest, diff_id}:
                connection.execute("INSERT OR REPLACE INTO plain_forms VALUES (?, ?, ?)", (each, diff_id, size))

    def plain_form(self, digest: str) -> tuple[str, int] | None:
        """Return what `add_plain_form` has recorded for a blob."""
        with self._lock:
            row = self._connection.execute("SELECT diff_id, size FROM plain_forms WHERE digest=?", (digest,)).fetchone()
            return (row[0], row[1]) if row else None

    def add_image(self, config: bytes, image_id: str, manifest_digest: str, size: int) -> None:
        """Add an image whose layers are unpacked. A later manifest replaces an earlier one."""
        with self._write() as connection:
            connection.execute(
                "INSERT INTO images VALUES (?, ?, ?, ?) "
                "ON CONFLICT (id) DO UPDATE SET manifest_digest=excluded.manifest_digest",
                (image_id, manifest_digest, config, size),
            )
            connection.execute("DELETE FROM retired WHERE image_id=?", (image_id,))
            connection.execute("DELETE FROM copies WHERE image_id=?", (image_id,))
            connection.execute("DELETE FROM fetched WHERE image_id=?", (image_id,))

    def set_manifest(self, image_id: str, manifest_digest: str) -> None:
        """Give an image another manifest of the same layers."""
        with self._write() as connection:
            connection.execute("UPDATE images SET manifest_digest=? WHERE id=?", (manifest_digest, image_id))

    def mark_fetched(self, image_id: str, at_ns: int) -> None:
        """Record that an image is here only because it was pulled for tasks."""
        with self._write() as connection:
            connection.execute("INSERT OR IGNORE INTO fetched VALUES (?, ?, ?)", (image_id, at_ns, at_ns))

    def unmark_fetched(self, image_id: str) -> None:
        """Record that a user wants an image."""
        with self._write() as connection:
            connection.execute("DELETE FROM fetched WHERE image_id=?", (image_id,))

    def note_use(self, image_ids: Iterable[str], at_ns: int) -> None:
        """Record when images that were pulled for tasks were last used."""
        with self._write() as connection:
            connection.executemany("UPDATE fetched SET used_at_ns=? WHERE image_id=?", ((at_ns, i) for i in image_ids))

    def fetched(self) -> dict[str, tuple[int, int]]:
        """Return the images that were pulled for tasks, with the times of their pull and their last use."""
        with self._lock:
            return {row[0]: (row[1], row[2]) for row in self._connection.execute("SELECT * FROM fetched")}

    def mark_copy(self, image_id: str) -> None:
        """Record that an image is here only because the swarm needed it."""
        with self._write() as connection:
            connection.execute("INSERT OR IGNORE INTO copies VALUES (?)", (image_id,))

    def copies(self) -> frozenset[str]:
        """Return the ids of the images that were marked as copies."""
        with self._lock:
            return frozenset(image_id for (image_id,) in self._connection.execute("SELECT image_id FROM copies"))

    def tag_times_ns(self) -> dict[str, int]:
        """Return when each tag was set. A record has only the latest time of all its tags."""
        with self._lock:
            return dict(self._connection.execute("SELECT reference, tagged_at_ns FROM tags"))

    def set_build_inputs(self, canonical: str, image_id: str, inputs: bytes) -> None:
        """Record the inputs of a tag, if it is that of this image. They hold until the tag is set again."""
        with self._write() as connection:
            connection.execute("DELETE FROM build_inputs WHERE reference NOT IN (SELECT reference FROM tags)")
            connection.execute(
                "INSERT OR REPLACE INTO build_inputs SELECT reference, tagged_at_ns, ? FROM tags "
                "WHERE reference=? AND image_id=?",
                (inputs, canonical, image_id),
            )

    def build_inputs(self) -> dict[str, bytes]:
        with self._lock:
            query = "SELECT reference, inputs FROM build_inputs JOIN tags USING (reference, tagged_at_ns)"
            return dict(self._connection.execute(query))

    def retire(self, image_id: str) -> None:
        """Remove an image and its names, but keep what its containers need."""
        with self._write() as connection:
            _remove_names(connection, image_id)
            connection.execute("INSERT OR IGNORE INTO retired VALUES (?)", (image_id,))

    def set_tag(self, canonical: str, image_id: str, at_ns: int) -> None:
        """Assign a name to an image, removing it from any other."""
        with self._write() as connection:
            connection.execute("INSERT OR REPLACE INTO tags VALUES (?, ?, ?)", (canonical, image_id, at_ns))
            connection.execute("DELETE FROM deployment_tags WHERE reference NOT IN (SELECT reference FROM tags)")
            if self._tags_of_deployments[canonical]:
                connection.execute("INSERT OR REPLACE INTO deployment_tags VALUES (?, ?)", (canonical, at_ns))

    @contextmanager
    def tagging_for_deployment(self, names: Collection[str]) -> Iterator[None]:
        """Mark these canonical names as a deployment's, if they are set during the block."""
        self._tags_of_deployments += Counter(names)
        try:
            yield
        finally:
            self._tags_of_deployments -= Counter(names)

    def set_digest(self, canonical: str, image_id: str, is_from_swarm: bool = False) -> None:
        """Record the digest by which a registry, or another node of the swarm, has an image."""
        with self._write() as connection:
            connection.execute("INSERT OR REPLACE INTO digests VALUES (?, ?)", (canonical, image_id))
            if is_from_swarm:
                connection.execute("INSERT OR IGNORE INTO swarm_digests VALUES (?)", (canonical,))
            else:
                connection.execute("DELETE FROM swarm_digests WHERE reference=?", (canonical,))

    def remove_name(self, canonical: str) -> None:
        """Remove a tag or digest name."""
        with self._write() as connection:
            connection.execute("DELETE FROM tags WHERE reference=?", (canonical,))
            connection.execute("DELETE FROM digests WHERE reference=?", (canonical,))
            connection.execute("DELETE FROM swarm_digests WHERE reference=?", (canonical,))

    def remove_image(self, image_id: str) -> None:
        """Remove an image and all its names."""
        with self._write() as connection:
            _remove_names(connection, image_id)
            connection.execute("DELETE FROM retired WHERE image_id=?", (image_id,))
            connection.execute("DELETE FROM images WHERE id=?", (image_id,))


def _remove_names(connection: sqlite3.Connection, image_id: str) -> None:
    for query in (
        "DELETE FROM swarm_digests WHERE reference IN (SELECT reference FROM digests WHERE image_id=?)",
        "DELETE FROM copies WHERE image_id=?",
        "DELETE FROM fetched WHERE image_id=?",
        "DELETE FROM tags WHERE image_id=?",
        "DELETE FROM digests WHERE image_id=?",
    ):
        connection.execute(query, (image_id,))
