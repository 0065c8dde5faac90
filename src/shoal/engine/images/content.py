"""Content-addressed blobs and layers on disk: `blobs/sha256/HEX`, `l/SHORT`. Several daemons may share them.

Data from a registry stays in `downloads/HEX` until an image uses it. An interrupted pull leaves it there for the next
one, for a day.

A layer is unpacked into a temporary directory under a lock of its own, synced to disk, renamed, and only then entered
in the index, so whatever the index lists is complete. All methods block; call them in threads.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import secrets
import stat
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import structlog

from shoal.engine.images.documents import CONFIG, check_size, parse_document
from shoal.engine.images.flushing import flush_files, flush_tree
from shoal.engine.images.formats import Blob, Manifest, checked_digest, diff_ids_of, parse_manifest, sha256
from shoal.engine.images.index import Index, Layer, short_name
from shoal.engine.images.layers import implied_directories
from shoal.engine.images.layers.compression import compression_of
from shoal.engine.images.layers.unpack import digest_of_file, unpack
from shoal.errors import InvalidArgument
from shoal.lib.disk.set_aside import setting_aside
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import make_private_directory, write_atomically

DOWNLOADS_KEPT_SECONDS = 24 * 3600.0
LAYERS_AT_ONCE = 4
# with the beginning of an image's id, names the layer with its `implied_directories`
_CORRECTING = "0-"

_log = structlog.get_logger(__name__)


def try_lock(descriptor: int) -> bool:
    """Try to lock a file exclusively; returns False if another process holds the lock."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _correcting_name(image_id: str) -> str:
    return f"{_CORRECTING}{image_id.removeprefix('sha256:')[:32]}"


class Content:
    """Blobs and layers below `root`, listed in `index`."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.blobs = root / "blobs"
        self.layers = root / "l"
        self._locks = root / "locks"
        self.temporary = root / "tmp"
        self._downloads = root / "downloads"
        self.skeletons = root / "skeletons"
        # diff ids of layers that stay even without an image, since this daemon is working with them
        self._held_layers: Counter[str] = Counter()
        for directory in (
            *(self.blobs / "sha256", self.layers, self._locks, self.temporary, self._downloads),
            root / "leases",
        ):
            make_private_directory(directory)
        # images have set-uid programs, so this directory is closed at each start
        root.chmod(0o700)
        self.index = Index(root / "index.sqlite")

    def clean(self) -> None:
        """Remove what a killed daemon left incomplete. The caller prevents concurrent writes."""
        with self._locked_alone() as is_alone:
            for left in self.temporary.iterdir() if is_alone else ():
                with setting_aside(left):
                    remove_tree(left)
        self.collect()

    def blob_path(self, digest: str) -> Path:
        """Return the path of a blob, whether or not it exists."""
        return self.blobs / "sha256" / checked_digest(digest).removeprefix("sha256:")

    def skeleton_path(self, diff_id: str) -> Path:
        """Return the path of what makes a layer's blob again (`slimming.py`), whether or not it exists."""
        return self.skeletons / checked_digest(diff_id).removeprefix("sha256:")

    @contextlib.contextmanager
    def holding_layers(self, diff_ids: Collection[str]) -> Iterator[None]:
        """Keep `collect` from deleting these layers."""
        self._held_layers += Counter(diff_ids)
        try:
            yield
        finally:
            self._held_layers -= Counter(diff_ids)

    def read_blob(self, digest: str) -> bytes:
        """Return a small blob. Raises InvalidArgument if it is missing or doesn't match its digest."""
        try:
            content = self.blob_path(digest).read_bytes()
        except FileNotFoundError:
            raise InvalidArgument(f"blob {digest} is missing from the image") from None
        if sha256(content) != digest:
            raise InvalidArgument(f"the content of blob {digest} does not match its digest")
        return content

    def put_blob(self, content: bytes) -> str:
        """Store a small blob; return its digest."""
        digest = sha256(content)
        path = self.blob_path(digest)
        if not path.exists():
            write_atomically(path, content, mode=0o600)
        return digest

    def adopt_blob(self, file: Path, digest: str) -> None:
        """Move a file into the store as the blob of this digest, which the caller has verified."""
        path = self.blob_path(digest)
        if path.exists():
            file.unlink()
        else:
            file.replace(path)

    def link_blob(self, file: Path, digest: str) -> bool:
        """Make another program's file the blob of this digest too, if it has that content; return whether it is."""
        with self.scratch() as directory:
            own = directory / "blob"
            try:
                os.link(file, own, follow_symlinks=False)
            except OSError:
                # it is missing, or on another filesystem
                return False
            found = own.lstat()
            # nobody else must be able to change it after the check
            is_safe = stat.S_ISREG(found.st_mode) and found.st_uid == os.geteuid() and not found.st_mode & 0o022
            if not is_safe or digest_of_file(own) != digest:
                return False
            self.adopt_blob(own, digest)
        return True

    def download_path(self, digest: str) -> Path:
        """Return the path of a blob while it is being downloaded."""
        return self._downloads / checked_digest(digest).removeprefix("sha256:")

    def link_download(self, digest: str) -> None:
        """Make a complete download available as a blob, too. It remains a download until `forget_downloads`."""
        with contextlib.suppress(FileExistsError):
            self.blob_path(digest).hardlink_to(self.download_path(digest))

    def forget_downloads(self, digests: Iterable[str]) -> None:
        """Delete downloads that are part of an image by now."""
        for digest in digests:
            self.download_path(digest).unlink(missing_ok=True)

    def remove_downloads(self, unused_seconds: float) -> int:
        """Delete downloads that nobody is fetching and that are older than this; return the bytes freed."""
        freed_bytes = 0
        for path in self._downloads.iterdir():
            with contextlib.suppress(FileNotFoundError):
                descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
                try:
                    found = os.fstat(descriptor)
                    if time.time() - found.st_mtime >= unused_seconds and try_lock(descriptor):
                        path.unlink()
                        freed_bytes += found.st_size if found.st_nlink == 1 else 0
                finally:
                    os.close(descriptor)
        return freed_bytes

    @contextlib.contextmanager
    def scratch(self) -> Iterator[Path]:
        """Provide a temporary directory, deleted at the end."""
        directory = self.temporary / secrets.token_hex(6)
        with self.holding_blobs():
            directory.mkdir(mode=0o700)
            try:
                yield directory
            finally:
                with contextlib.suppress(OSError):
                    remove_tree(directory)

    @contextlib.contextmanager
    def holding_blobs(self) -> Iterator[None]:
        """Keep `collect`, in this daemon and others, from deleting blobs that no image refers to yet."""
        descriptor = self._open_pulling()
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH)
            yield
        finally:
            os.close(descriptor)

    def _open_pulling(self) -> int:
        return os.open(self.root / "pulling", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    @contextlib.contextmanager
    def _locked_alone(self) -> Iterator[bool]:
        """Prevent new downloads and imports; yields False if one is in progress."""
        descriptor = self._open_pulling()
        try:
            yield try_lock(descriptor)
        finally:
            os.close(descriptor)

    def ensure_layer(self, diff_id: str, blob: Path) -> Layer:
        """Unpack a layer unless it exists. Two daemons that want it at the same time wait for each other.

        Raises InvalidArgument if the blob's content doesn't match `diff_id`.
        """
        with self._locked(diff_id):
            layer = self.index.layer(diff_id)
            if layer is not None:
                return layer
            number = self.index.next_layer_number()
            final = self.layers / short_name(number)
            directory = self.layers / f"{final.name}.tmp"
            if directory.exists():
                remove_tree(directory)
            directory.mkdir(mode=0o755)
            try:
                # the names of blobs are verified digests
                found, size, implied = unpack(blob, directory, diff_id if diff_id == f"sha256:{blob.name}" else "")
                if found != diff_id:
                    raise InvalidArgument(f"layer {diff_id}: its blob has the content {found}")
                implied_directories.write_list(final, implied)
                flush_tree(directory)
                directory.rename(final)
                flush_files((final.with_suffix(implied_directories.LIST_SUFFIX), self.layers))
            except BaseException:
                remove_tree(directory)
                raise
            self.index.add_layer(number, diff_id, size)
            return Layer(diff_id=diff_id, directory=final.name, size=size)

    @contextlib.contextmanager
    def _locked(self, diff_id: str) -> Iterator[None]:
        path = self._locks / checked_digest(diff_id).removeprefix("sha256:")
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)

    def add_image(
        self, manifest_content: bytes, on_progress: Callable[[Blob, bool], None] = lambda _blob, _done: None
    ) -> str:
        """Add an image whose blobs all exist to the index, unpacking its layers; return its id.

        Args:
            manifest_content: the manifest.
            on_progress: called before each layer is unpacked, and again with True when it is, from several threads.

        Raises:
            InvalidArgument: a part is missing or doesn't match its digest.
        """
        manifest: Manifest = parse_manifest(manifest_content)
        if (config_path := self.blob_path(manifest.config.digest)).exists():
            check_size(config_path, "image config")
        config = self.read_blob(manifest.config.digest)
        parse_document(config, "image config", CONFIG)
        diff_ids = diff_ids_of(config)
        if len(diff_ids) != len(manifest.layers):
            raise InvalidArgument(
                f"the image's config names {len(diff_ids)} layers and its manifest {len(manifest.layers)}"
            )
        for diff_id, layer in zip(diff_ids, manifest.layers, strict=True):
            if self.index.layer(diff_id) is None and not self.blob_path(layer.digest).exists():
                raise InvalidArgument(f"layer {layer.digest} is missing from the image")

        def add_layer(diff_id: str, blob: Blob) -> Layer:
            on_progress(blob, False)
            layer = self.ensure_layer(diff_id, self.blob_path(blob.digest))
            on_progress(blob, True)
            return layer

        # decompressing, hashing and writing run outside Python's lock
        with ThreadPoolExecutor(LAYERS_AT_ONCE, thread_name_prefix="layer") as pool:
            # blobs are received without waiting for the disk, which now writes them while layers are unpacked
            paths = [self.blob_path(blob.digest) for blob in (manifest.config, *manifest.layers)]
            flushing = pool.submit(flush_files, (*paths, self.blobs / "sha256"))
            layers = list(pool.map(add_layer, diff_ids, manifest.layers))
            flushing.result()
        self._correct_implied_directories(manifest.config.digest, layers)
        size = sum(layer.size for layer in layers)
        self.index.add_image(config, manifest.config.digest, self.put_blob(manifest_content), size)
        return manifest.config.digest

    def _correct_implied_directories(self, image_id: str, layers: list[Layer]) -> None:
        final = self.layers / _correcting_name(image_id)
        if final.exists():
            return
        if wanted := implied_directories.corrections([self.layers / layer.directory for layer in reversed(layers)]):
            directory = final.with_suffix(".tmp")
            remove_tree(directory)
            implied_directories.make_layer(directory, wanted)
            flush_tree(directory)
            directory.rename(final)
            flush_files((self.layers,))

    def correcting_layers(self, image_id: str) -> tuple[str, ...]:
        """Return the short name of the layer that goes on top of an image's own, if it needs one."""
        name = _correcting_name(image_id)
        return (name,) if (self.layers / name).exists() else ()

    def blob_of_layer(self, diff_id: str) -> Blob | None:
        """Return the blob of a layer of any image, by the digest of its uncompressed content."""
        for manifest_digest, record in self.index.records_by_manifest():
            if diff_id in record.layers:
                return parse_manifest(self.read_blob(manifest_digest)).layers[record.layers.index(diff_id)]
        return None

    def layer_blob(self, path: Path, digest: str) -> Blob:
        """Describe a layer's file."""
        from shoal.engine.images.formats import layer_media_type

        return Blob(digest=digest, size=path.stat().st_size, media_type=layer_media_type(compression_of(path)))

    def collect(self, spare_blobs: Collection[str] = ()) -> tuple[Layer, ...]:
        """Delete the layers and blobs that no image refers to, and `spare_blobs`; return the layers."""
        used_layers = set(self._held_layers.copy())
        used_blobs: set[str] = set()
        records = self.index.records() | self.index.retired()
        for image_id, record in records.items():
            used_layers.update(record.layers)
            digest = self.index.manifest_digest(image_id)
            used_blobs.update((image_id, digest))
            try:
                used_blobs.update(layer.digest for layer in parse_manifest(self.read_blob(digest)).layers)
            except InvalidArgument as error:
                # its layers still run, but nobody knows which blobs are its own
                _log.error("an image's manifest is damaged", image=image_id, reason=error.message)
                used_blobs.update(f"sha256:{path.name}" for path in (self.blobs / "sha256").iterdir())
        gone = [layer for layer in self.index.layers() if layer.diff_id not in used_layers]
        for layer in gone:
            with self._locked(layer.diff_id):
                self.index.remove_layer(layer.diff_id)
                with setting_aside(self.layers / layer.directory):
                    remove_tree(self.layers / layer.directory)
            (self._locks / layer.diff_id.removeprefix("sha256:")).unlink(missing_ok=True)
            self.skeleton_path(layer.diff_id).unlink(missing_ok=True)
        used_blobs.difference_update(spare_blobs)
        known = {layer.directory for layer in self.index.layers()}
        known |= {f"{name}{implied_directories.LIST_SUFFIX}" for name in known} | set(map(_correcting_name, records))
        for path in self.layers.iterdir():
            # unused, or left incomplete by a killed daemon; other names with a leading zero are the runtime's
            if path.name not in known and (path.name.startswith(_CORRECTING) or not path.name.startswith("0")):
                with setting_aside(path):
                    remove_tree(path)
        with self._locked_alone() as is_alone:
            if is_alone:  # otherwise a pull is in progress, and the next collection deletes them
                for path in (self.blobs / "sha256").iterdir():
                    if f"sha256:{path.name}" not in used_blobs:
                        path.unlink(missing_ok=True)
        self.remove_downloads(DOWNLOADS_KEPT_SECONDS)
        return tuple(gone)
