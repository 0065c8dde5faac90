"""Measure how long `docker logs` takes for 50 MB: reading the log from disk, encoding it and sending it to a client.

Run: python bench/logs.py [--timestamps]
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import os
import socket
import tempfile
import time
from pathlib import Path

import uvloop
from aiohttp import web

from shoal.api.streams import format_lines, read_log_request, stream_response
from shoal.engine.keeper.lines import encode_lines
from shoal.engine.logs.reader import read_log_batches
from tables import print_table, spread

LINE = b"2024-05-01 12:00:00 INFO request served: GET /index.html 200 in 12 ms from 10.0.0.7\n"
LOG_BYTES = 50_000_000
# what a busy container writes between two looks of the keeper
LINES_AT_ONCE = 20
ROUNDS = 3


def write_log(path: Path) -> None:
    with path.open("wb") as file:
        now_ns = time.time_ns()
        for _ in range(LOG_BYTES // len(LINE) // LINES_AT_ONCE):
            now_ns += 1_234_567
            file.writelines(encode_lines([LINE] * LINES_AT_ONCE, "stdout", now_ns))


async def serve(log: Path, listener: socket.socket) -> None:
    """Respond like the API does to `docker logs`."""

    async def answer(request: web.Request) -> web.StreamResponse:
        wanted = read_log_request(request)
        response = stream_response((1, 44), multiplexed=True)
        await response.prepare(request)
        async for lines in read_log_batches(log, wanted.options, lambda: True):
            await response.write(format_lines(lines, wanted, {}, multiplexed=True))
        return response

    application = web.Application()
    application.router.add_get("/logs", answer)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.SockSite(runner, listener).start()
    await asyncio.Event().wait()


def read(path: str, timestamps: bool) -> int:
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(path)
        query = f"stdout=1&stderr=1&timestamps={int(timestamps)}"
        client.sendall(f"GET /logs?{query} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
        size = 0
        while data := client.recv(1 << 20):
            size += len(data)
    return size


def processor_seconds(pid: int | None) -> float:
    """Return a process's CPU time, which hardly depends on other load."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def run(log: Path, listener: socket.socket) -> None:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(serve(log, listener))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--timestamps", action="store_true")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as name:
        log, path = Path(name) / "log", f"{name}/socket"
        write_log(log)
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(path)
            listener.listen()
            server = multiprocessing.get_context("fork").Process(target=run, args=(log, listener))
            server.start()
        taken, used = [], []
        for _ in range(ROUNDS):
            begun, used_before = time.monotonic(), processor_seconds(server.pid)
            size = read(path, arguments.timestamps)
            taken.append(time.monotonic() - begun)
            used.append(processor_seconds(server.pid) - used_before)
        server.terminate()
        server.join()
        lines = LOG_BYTES // len(LINE)
        what = f"`docker logs` of {size / 1e6:.0f} MB in {lines:,} lines"
        print_table(["", "duration", "the server's CPU time"], [[what, spread(taken, "s"), spread(used, "s")]])


if __name__ == "__main__":
    main()
