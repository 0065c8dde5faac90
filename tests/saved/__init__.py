"""What each release has stored: `VERSION.tar.xz` is a small swarm that this release has run. `save.py` adds the next.

An archive has:

- `m1/`, `w1/`: the data directories of a manager and a worker after a power cut, without images and containers.
- `swarm.backup`: made by `shoal swarm backup` with `PASSPHRASE`.
- `repository/`: since 0.3, restic's repository with the swarm's state and the volume `shop_data`.
- `project/`: the folder from which the stack `shop` was deployed last.
- `answers.json`: what that release's API listed at the end, and the first three bytes of the hosts' addresses.

The service `shop_db` runs on w1, and has `ROWS` in its volume; 0.1 has no volumes, and no such service. The update of
`paused` has failed, and `waiting` waits for a service that doesn't exist. `0.2.0-early` is the commit a3799e8.

Since 0.9, `shop_db` also has `ROWS` in an anonymous volume at `/queue`, and the stored variable `GREETING`. Both its
volumes are in the pool of w1, and m1 has their standby copy.
"""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import Any

from shoal.language.predecessor import release_of

FOLDER = Path(__file__).parent
SUFFIX = ".tar.xz"
VERSIONS = sorted(path.name.removesuffix(SUFFIX) for path in FOLDER.glob(f"*{SUFFIX}"))
WITH_VOLUMES = [version for version in VERSIONS if release_of(version) >= (0, 2)]
WITH_REPOSITORIES = [version for version in VERSIONS if release_of(version) >= (0, 3)]
WITH_POOLS = [version for version in VERSIONS if release_of(version) >= (0, 9)]
GREETING = "stored"
PASSPHRASE = "the saved swarm's passphrase"
# 0.3 took the quotes for a part of the password
PASSWORD = '"in quotes"'
ROWS = "one\ntwo\nthree\n"
LISTS = ("services", "tasks", "nodes", "secrets", "configs", "networks")


def unpack(version: str, folder: Path) -> dict[str, Any]:
    """Extract a release's archive, and return the answers of its API."""
    with tarfile.open(FOLDER / f"{version}{SUFFIX}") as archive:
        archive.extraction_filter = lambda member, _path: member
        archive.extractall(folder)
    return json.loads((folder / "answers.json").read_text())


def repository_settings(repository: Path) -> str:
    return f"RESTIC_REPOSITORY={repository}\nRESTIC_PASSWORD={PASSWORD}\n"
