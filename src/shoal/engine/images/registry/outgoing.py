"""An image as a push sends it: with compressed layers, and media types of one family.

Layers that were built, committed, imported or loaded are stored uncompressed, and the swarm knows their images by the
digests of those manifests. So the stored image stays as it is, and the registry gets another manifest with the same id.
"""

from __future__ import annotations

import asyncio
import hashlib
import tempfile
import zlib
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO

from shoal.engine.images.content import Content
from shoal.engine.images.formats import Blob, layer_media_type, parse_manifest, with_layers
from shoal.engine.images.layers.compression import compression_of
from shoal.errors import ShoalError
from shoal.model.base import replace

# compressed forms that are remembered, so that a layer which the registry has isn't compressed again to find that out
MAX_REMEMBERED = 1000
_READ_BYTES = 1 << 20
# zlib's header has no time in it, so the same layer always gets the same digest
_WITH_GZIP_HEADER = 31


class OutgoingImage(ExitStack):
    """Compressed layers are temporary files until it is closed.

    Args:
        manifest: the stored manifest.
        content: has its blobs.
        compressed: what layers have become, by their stored digests; shared by all pushes. None sends them as they are.
    """

    def __init__(self, manifest: bytes, content: Content, compressed: dict[str, Blob] | None = None) -> None:
        super().__init__()
        self.stored = parse_manifest(manifest)
        self._manifest = manifest
        self._content = content
        self._compressed = compressed
        self._sent: dict[str, Blob] = {}
        self._files: dict[str, Path] = {}

    async def describe(self, blob: Blob) -> Blob:
        """Return what is sent for a stored blob. Raises ShoalError if the disk is full."""
        if self._compressed is None or blob == self.stored.config:
            return blob
        compression = await asyncio.to_thread(compression_of, self._content.blob_path(blob.digest))
        if compression:
            sent = replace(blob, media_type=layer_media_type(compression))
        else:
            sent = self._compressed.get(blob.digest) or await self._compress(blob)
            self._compressed[blob.digest] = sent
            if len(self._compressed) > MAX_REMEMBERED:
                del self._compressed[next(iter(self._compressed))]
        self._sent[blob.digest] = sent
        return sent

    async def file_of(self, blob: Blob) -> Path:
        """Return the file to send for a stored blob that has been described. Raises ShoalError if the disk is full."""
        if self._sent.get(blob.digest, blob).digest == blob.digest:
            return self._content.blob_path(blob.digest)
        if blob.digest not in self._files:
            await self._compress(blob)
        return self._files[blob.digest]

    def manifest(self) -> bytes:
        """Return the manifest to send, once all layers have been described."""
        if self._compressed is None:
            return self._manifest
        return with_layers(self._manifest, tuple(self._sent[layer.digest] for layer in self.stored.layers))

    async def _compress(self, blob: Blob) -> Blob:
        packer, digest = zlib.compressobj(wbits=_WITH_GZIP_HEADER), hashlib.sha256()

        def compress_piece(source: BinaryIO, target: BinaryIO) -> bool:
            piece = source.read(_READ_BYTES)
            packed = packer.compress(piece) if piece else packer.flush()
            digest.update(packed)
            target.write(packed)
            target.flush()
            return bool(piece)

        try:
            # it has no name, so nothing is left if the daemon is killed
            target = self.enter_context(tempfile.TemporaryFile(dir=self._content.temporary))  # noqa: SIM115
            with self._content.blob_path(blob.digest).open("rb") as source:
                # piece by piece, so that a push can be cancelled
                while await asyncio.to_thread(compress_piece, source, target):
                    pass
        except OSError as error:
            raise ShoalError(f"cannot compress layer {blob.digest} in {self._content.root}: {error.strerror}") from None
        self._files[blob.digest] = Path(f"/proc/self/fd/{target.fileno()}")
        return Blob(digest=f"sha256:{digest.hexdigest()}", size=target.tell(), media_type=layer_media_type("gzip"))
