"""What a node of a lab uses of its host, to see whether that grows."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from shoal.lab.node import LabNode

COUNTS = ("descriptors", "threads", "files", "mounts")
Sample = dict[str, float]


def sample(node: LabNode) -> Sample:
    """Measure shoald, the keeper and the resolver of a node together. Memory and disk are in MiB."""
    found: Sample = dict.fromkeys(("memory", "shoald's memory", "disk", *COUNTS), 0)
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = (process / "cmdline").read_text().split("\0")
            if "python" not in words[0] or not any(word.startswith(f"{node.root}/") for word in words):
                continue
            status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
            megabytes = int(status["VmRSS"].split()[0]) / 1024
            found["memory"] += megabytes
            found["threads"] += int(status["Threads"])
            found["descriptors"] += len(list((process / "fd").iterdir()))
            if int(process.name) == node.pid:
                found["shoald's memory"] = megabytes
                found["mounts"] = (process / "mountinfo").read_text().count(f"{node.root}/")
    for parent, directories, files in os.walk(f"/proc/{node.pid}/root{node.root}"):
        # the logs of removed tasks are meant to pile up for days, within limits of their own
        if "task-logs" not in Path(parent).parts:
            found["files"] += len(directories) + len(files)
        for name in files:
            with contextlib.suppress(OSError):
                found["disk"] += Path(parent, name).lstat().st_blocks / 2048
    return found
