"""On shoald's PYTHONPATH, this counts Shoal's calls in all threads. A signal appends the total to SHOAL_CALLS."""

import itertools
import os
import signal
import sys
import threading
from pathlib import Path

calls = itertools.count()


def count(frame, event, _argument):
    if event == "call" and (frame.f_globals.get("__name__") or "").startswith("shoal."):
        next(calls)


def report(*_):
    with Path(os.environ["SHOAL_CALLS"]).open("a") as file:
        print(next(calls), file=file)


if "shoal.daemon.main" in sys.orig_argv or any(word.endswith("/shoald") for word in sys.orig_argv):
    signal.signal(signal.SIGRTMIN, report)
    threading.setprofile(count)
    sys.setprofile(count)
