"""Measure how long it takes to pull and unpack an image with many files in several gzip layers, from a local registry.

Run as root: python bench/pull.py [--megabytes 1000] [--rounds 3] [--docker SOCKET]. With the socket of a Docker Engine,
both take turns in the same run. The image contains files from this machine's /usr, so that their number, sizes and
contents are realistic. `--cache FOLDER` keeps the compressed image for the next run.
"""

from __future__ import annotations

import argparse
import contextlib
import gzip
import hashlib
import json
import os
import socket
import struct
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from engines import Engine, shoal
from tables import print_table, ratio, spread

SOURCE = Path("/usr")
# a large base, then what is typically added to it
LAYER_SHARES = (0.45, 0.25, 0.15, 0.1, 0.05)
GZIP_LEVEL = 6
MANIFEST_TYPE = "application/vnd.docker.distribution.manifest.v2+json"
CONFIG_TYPE = "application/vnd.docker.container.image.v1+json"
LAYER_TYPE = "application/vnd.docker.image.rootfs.diff.tar.gzip"


class _Counting:
    """Hashes what is written, and passes it on."""

    def __init__(self, target: gzip.GzipFile) -> None:
        self.target, self.hash = target, hashlib.sha256()

    def write(self, data: bytes) -> int:
        self.hash.update(data)
        return self.target.write(data)


def split_files(total_bytes: int) -> list[list[Path]]:
    """Return the files of each layer."""
    layers: list[list[Path]] = [[] for _ in LAYER_SHARES]
    number, left = 0, total_bytes * LAYER_SHARES[0]
    for folder, folders, names in os.walk(SOURCE):
        folders.sort()
        for name in sorted(names):
            path = Path(folder, name)
            if path.is_symlink() or not path.is_file():
                continue
            left -= path.stat().st_size
            layers[number].append(path)
            if left <= 0:
                number += 1
                if number == len(layers):
                    return layers
                left = total_bytes * LAYER_SHARES[number]
    raise SystemExit(f"{SOURCE} has less than {total_bytes / 1e6:.0f} MB of files: choose fewer --megabytes")


def write_layer(paths: list[Path], target: Path) -> str:
    """Write a compressed archive; return the digest of the uncompressed one."""
    with gzip.open(target, "wb", GZIP_LEVEL) as compressed:
        counting = _Counting(compressed)
        with tarfile.open(fileobj=counting, mode="w|") as archive:  # type: ignore[call-overload]
            for path in paths:
                archive.add(path, recursive=False)
    return f"sha256:{counting.hash.hexdigest()}"


def store(folder: Path, content: bytes) -> str:
    digest = hashlib.sha256(content).hexdigest()
    (folder / digest).write_bytes(content)
    return f"sha256:{digest}"


def make_image(folder: Path, total_bytes: int) -> None:
    """Write the blobs of an image by digest, and its manifest."""
    layers = split_files(total_bytes)
    targets = [folder / f"layer{number}" for number in range(len(layers))]
    with ProcessPoolExecutor() as pool:
        digests = list(pool.map(write_layer, layers, targets))
    found = []
    for target in targets:
        with target.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        found.append({"mediaType": LAYER_TYPE, "size": target.stat().st_size, "digest": f"sha256:{digest}"})
        target.rename(folder / digest)
    root = {"type": "layers", "diff_ids": digests}
    config = json.dumps({"architecture": "amd64", "os": "linux", "config": {}, "rootfs": root}).encode()
    described = {"mediaType": CONFIG_TYPE, "size": len(config), "digest": store(folder, config)}
    manifest = {"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": described, "layers": found}
    (folder / "manifest").write_text(json.dumps(manifest))
    size = sum(layer["size"] for layer in found)  # type: ignore[misc]
    print(f"image: {sum(map(len, layers))} files in {len(layers)} layers, {size / 1e6:.0f} MB compressed", flush=True)


class Registry(BaseHTTPRequestHandler):
    """The part of a registry that pulling needs."""

    protocol_version = "HTTP/1.1"
    folder: Path

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_GET(self) -> None:
        name = self.path.rpartition("/")[2]
        is_manifest = "/manifests/" in self.path
        path = self.folder / ("manifest" if is_manifest else name.removeprefix("sha256:"))
        if name and not path.is_file():
            self.send_error(404)
            return
        self.send_response(200)
        self.send_header("Docker-Distribution-Api-Version", "registry/2.0")
        if not name:
            self.send_header("Content-Length", "0")
            self.end_headers()
            return
        self.send_header("Content-Type", MANIFEST_TYPE if is_manifest else "application/octet-stream")
        self.send_header("Content-Length", str(path.stat().st_size))
        if is_manifest:
            self.send_header("Docker-Content-Digest", f"sha256:{hashlib.sha256(path.read_bytes()).hexdigest()}")
        self.end_headers()
        if self.command == "GET":
            self.wfile.flush()
            with path.open("rb") as file:
                self.connection.sendfile(file)

    def log_message(self, *_arguments: object) -> None:
        """Say nothing."""


def serve(folder: Path) -> None:
    """Serve the image until killed; print the port."""
    Registry.folder = folder
    server = ThreadingHTTPServer(("127.0.0.1", 0), Registry)
    print(server.server_port, flush=True)
    server.serve_forever()


@contextlib.contextmanager
def registry_for(engine: Engine, folder: Path) -> Iterator[str]:
    """Run a registry on the engine's loopback interface, which may be that of another network namespace."""
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(engine.path)
        pid, _, _ = struct.unpack("3i", client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    inner = [sys.executable, __file__, "--serve", str(folder)]
    command = ["nsenter", f"--net=/proc/{pid}/ns/net", *inner]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None, "its output is a pipe"
        yield f"127.0.0.1:{int(process.stdout.readline())}"
    finally:
        process.kill()
        process.wait()


def pull(engine: Engine, registry: str) -> float:
    begun = time.monotonic()
    answer = engine.call("POST", f"/images/create?fromImage={registry}/app&tag=latest")
    taken = time.monotonic() - begun
    if b'"error"' in (answer if isinstance(answer, bytes) else json.dumps(answer).encode()):
        raise RuntimeError(f"{engine.name}: {answer[-500:]}")
    engine.call("DELETE", f"/images/{registry}/app:latest")
    return taken


def measure(found: list[Engine], folder: Path, rounds: int) -> None:
    with contextlib.ExitStack() as stack:
        registries = {engine.name: stack.enter_context(registry_for(engine, folder)) for engine in found}
        seconds: dict[str, list[float]] = {engine.name: [] for engine in found}
        for _ in range(rounds):
            for engine in found:
                # what the last pull left to the disk would weigh on the next one
                os.sync()
                seconds[engine.name].append(pull(engine, registries[engine.name]))
            print({name: round(taken[-1], 2) for name, taken in seconds.items()}, flush=True)
    cells = {name: spread(taken, "s") for name, taken in seconds.items()}
    if len(seconds) > 1:
        cells["ratio"] = ratio(*seconds.values())
    print_table(["", *cells], [["pull and unpack the image", *cells.values()]])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=1000, help="size of the unpacked files")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--docker",
        metavar="SOCKET",
        default=os.environ.get("DOCKER_PEER_SOCKET"),
        help="of a Docker Engine to compare with",
    )
    parser.add_argument("--cache", type=Path, metavar="FOLDER", help="keeps the image for the next run")
    parser.add_argument("--serve", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve(options.serve)
        return
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as name:
        folder = options.cache or Path(name)
        folder.mkdir(parents=True, exist_ok=True)
        if not (folder / "manifest").exists():
            make_image(folder, options.megabytes * 1_000_000)
        with shoal() as ours:
            measure([ours, *([Engine("Docker", options.docker)] if options.docker else [])], folder, options.rounds)


if __name__ == "__main__":
    main()
