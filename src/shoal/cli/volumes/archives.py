"""`shoal volume import` and `export`."""

from __future__ import annotations

import itertools
import json
import queue
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from http import HTTPStatus
from pathlib import Path

import click

from shoal.cli.grammar import command, flag
from shoal.cli.node_lookup import resolve
from shoal.cli.services.sending import print_warnings
from shoal.cli.session import connect
from shoal.cli.volumes.compression import compressed
from shoal.cli.volumes.progress import (
    Display,
    follow_move,
    full_name,
    going_on_if_interrupted,
    print_replaced,
    volume_path,
)
from shoal.cli.volumes.sources import Source, open_source
from shoal.client.connection import Client, RemoteError
from shoal.client.streams import STDERR, Readable, read_frames
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.files import write_stream

# small enough for a slow uplink to send one before the leader gives up
PIECE_BYTES = 1 << 20
KEEP_ALIVE_SECONDS = 2.0


@command(
    "import", "[OPTIONS] VOLUME SOURCE [VOLUME SOURCE...]", "Fill volumes or folders from directories or tar archives"
)
@flag("--node", "string", "Node that gets the data (default: the one of its services)")
@click.argument("words", metavar="VOLUME", nargs=-1, required=True)
def import_volumes(words: tuple[str, ...], node: str | None) -> None:
    """Replace all of the volumes or none, and restart their tasks."""
    names, texts = [full_name(each) for each in words[::2]], words[1::2] or ("-",)
    if len(names) != len(texts) or texts.count("-") > 1:
        raise InvalidArgument("give each volume its own source: a directory, a tar archive, HOST:DIRECTORY or -")
    client = connect()
    try:
        sources = [open_source(each) for each in texts]
        begun = client.post("/shoal/volumes/import", {"Volumes": names, "Node": resolve(client, node or "")})
        with _cancelled_on_failure(client, begun["ID"], names[0]):
            _upload(client, begun["ID"], names, sources)
    except OSError as error:
        raise ShoalError(f"nothing was imported: {error.filename or 'the source'}: {error.strerror}") from None
    with going_on_if_interrupted("import", cancelled_by=names[0]):
        move = follow_move(client, begun["ID"])
    click.echo(f"Imported {', '.join(move['Volumes'])} on {move['Target']}.")
    print_replaced(move)
    print_warnings(move)
    if begun["Unused"]:
        click.echo(f"No service mounts {', '.join(begun['Unused'])} yet.")


@contextmanager
def _cancelled_on_failure(client: Client, move_id: str, name: str) -> Iterator[None]:
    """If this process is killed, the leader ends the import after a while."""
    before = signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    try:
        yield
    except BaseException:
        with suppress(ShoalError):
            client.post(volume_path(name, "cancel"))
            follow_move(client, move_id)
        raise
    finally:
        signal.signal(signal.SIGTERM, before)


def _upload(client: Client, move_id: str, names: Sequence[str], sources: Sequence[Source]) -> None:
    display, numbers = Display(), itertools.count()
    try:
        for name, source in zip(names, sources, strict=True):
            sent_bytes = 0
            for data, is_last in _pieces(source):
                display.show(name, "sending", sent_bytes, source.size_bytes)
                query, headers = {"number": next(numbers), "last": is_last}, {"Content-Type": "application/x-tar"}
                while not client.post(f"/shoal/moves/{move_id}/pieces", data, query, headers)["Taken"]:
                    display.show(name, "waiting for the node")
                sent_bytes += len(data)
    except RemoteError as error:
        # the move has failed, and says why
        if error.http_status != HTTPStatus.CONFLICT:
            raise
    finally:
        display.clear()


def _pieces(source: Source) -> Iterator[tuple[bytes, bool]]:
    """Yield pieces and whether each is the last; empty ones while the source is silent."""
    ready: queue.Queue[tuple[bytes, bool] | Exception] = queue.Queue(1)

    def read() -> None:
        piece = bytearray()
        try:
            for chunk in source.chunks:
                piece += chunk
                if len(piece) >= PIECE_BYTES:
                    ready.put((bytes(piece), False))
                    piece.clear()
            ready.put((bytes(piece), True))
        except Exception as error:
            ready.put(error)

    threading.Thread(target=read, daemon=True).start()
    is_last = False
    while not is_last:
        try:
            item = ready.get(timeout=KEEP_ALIVE_SECONDS)
        except queue.Empty:
            item = b"", False
        if isinstance(item, Exception):
            raise item
        yield item
        _, is_last = item


@command("export", "[OPTIONS] VOLUME", "Write the files of a volume or folder as a tar archive")
@flag("--as-is", text="Export a damaged or outdated copy too")
@flag("--consistency", "string", "How writers are kept still: stop, pause or live (default: pause, or their label)")
@flag("--failover", "string", "Export what this failover has left on the old node; its finding names the id")
@flag("--node", "string", "Node whose copy is meant (default: the one with the current data)")
@flag("--output", "string", "Write to a file, compressed if it ends in .gz, .zst, .xz or .bz2", short="-o")
@click.argument("name", metavar="VOLUME")
def export(
    name: str, as_is: bool | None, consistency: str | None, failover: str | None, node: str | None, output: str | None
) -> None:
    """Export a volume. A file only appears once it is complete."""
    output = "" if output == "-" else output
    if not output and sys.stdout.isatty():
        raise InvalidArgument("an archive is not for a terminal: redirect it, or use --output FILE")
    client, standard_output = connect(), sys.stdout.buffer
    query = {"as-is": as_is, "consistency": consistency, "failover": failover, "node": resolve(client, node or "")}
    with (
        client.stream("POST", volume_path(name, "export"), query) as response,
        redirect_stdout(sys.stderr),
    ):
        try:
            if output:
                write_stream(Path(output), compressed(_archive_in(response, name), output))
            else:
                standard_output.writelines(_archive_in(response, name))
                standard_output.flush()
        except OSError as error:
            raise ShoalError(f"{name} was not exported: {error}") from None


def _archive_in(response: Readable, name: str) -> Iterator[bytes]:
    display = Display()
    try:
        for stream, data in read_frames(response):
            if stream == STDERR:
                progress = json.loads(data)
                display.show(name, progress["Text"], progress["Current"], progress["Total"])
            elif data:
                yield data
            else:
                return
    finally:
        display.clear()
    raise ShoalError(f"the export of {name} was interrupted: run the command again")
