"""With this directory on its PYTHONPATH, a shoald prints every wait for the disk that blocks its event loop."""

import asyncio
import inspect
import os
import sqlite3
import sys


def report_if_on_loop() -> None:
    """Name the line of the coroutine that has made the blocking call."""
    if asyncio._get_running_loop() is None:
        return
    frame = inspect.currentframe()
    while frame.f_back is not None and not frame.f_code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR):
        frame = frame.f_back
    place = f"{frame.f_code.co_filename.rpartition('/shoal/')[2]}:{frame.f_lineno} in {frame.f_code.co_name}"
    print("waits on the loop:", place, file=sys.stderr, flush=True)


def watched(function):
    def call(*arguments):
        report_if_on_loop()
        return function(*arguments)

    return call


def connect(*arguments, connect=sqlite3.connect, **keywords):
    connection = connect(*arguments, **keywords)
    writes = ("COMMIT", "INSERT", "UPDATE", "DELETE", "REPLACE")
    connection.set_trace_callback(lambda statement: statement.lstrip().startswith(writes) and report_if_on_loop())
    return connection


if "shoal.daemon.main" in sys.orig_argv:
    print("disk waits are watched", file=sys.stderr, flush=True)
    os.fsync, os.fdatasync, sqlite3.connect = watched(os.fsync), watched(os.fdatasync), connect
