"""Measures the pause of a database that moves between a real Docker Swarm and Shoal, on two hosts in namespaces.

Needs root, and unpacks the distribution's Docker. The pause is the longest time in which it admits no login at
the published port. The database's own stop and start are measured the same way, in a container that starts it again.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.debian_images import root_filesystem
from tests.system.fleet.docker_hosts import docker_hosts, import_commands
from tests.waiting import wait_for

from shoal.network.kernel import namespace
from tables import print_table, spread

PERIOD_SECONDS = 0.05
ADDRESS = ("10.99.0.2", 5432)
_LOGIN = struct.pack("!I", 196608) + b"user\0postgres\0\0"
# starts the server again when that alone is stopped
SERVE = """chown postgres /data; [ -e /data/PG_VERSION ] || { gosu postgres initdb -A trust -D /data
echo 'host all all all trust' >>/data/pg_hba.conf; }
trap 'kill -INT $server; wait $server; exit' INT
while :; do gosu postgres postgres -D /data -h 0.0.0.0 -k /tmp & server=$!; wait $server; done"""
CREATE = """docker service create --detach --no-resolve-image --name db --constraint node.hostname==p2 \\
--mount src=db,dst=/data -p mode=host,published=5432,target=5432 --entrypoint sh postgres:17 -c "$(cat)" """


def is_ready(netns: str) -> bool:
    """Whether the server admits a login. No attempt waits long, so the result doesn't depend on TCP's retries."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, home := namespace.open_current())
        stack.callback(os.close, there := os.open(f"/run/netns/{netns}", os.O_RDONLY))
        with namespace.entered(there, home):
            connection = socket.socket()
    with contextlib.suppress(OSError), connection:
        connection.settimeout(0.5)
        connection.connect(ADDRESS)
        connection.sendall(struct.pack("!I", len(_LOGIN) + 4) + _LOGIN)
        return connection.recv(1) == b"R"
    return False


def pause_of(action: Callable[[], object], netns: str) -> float:
    """Return the longest time without an answer while an action runs."""
    moments, ended = [], threading.Event()
    with ThreadPoolExecutor(16) as pool:

        def ask() -> None:
            while not ended.wait(PERIOD_SECONDS):
                pool.submit(lambda: is_ready(netns) and moments.append(time.monotonic()))

        asker = threading.Thread(target=ask)
        asker.start()
        try:
            wait_for(lambda: moments, "the database answers", 120)
            action()
            done_at = time.monotonic() + 1
            wait_for(lambda: moments[-1] > done_at, "the database answers again", 120)
        finally:
            ended.set()
            asker.join()
    return max(later - earlier for earlier, later in itertools.pairwise(sorted(moments)))


def main() -> None:
    """Measure, and print medians and ranges."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3)
    runs = parser.parse_args().runs
    with contextlib.redirect_stdout(sys.stderr), docker_hosts() as hosts:
        hosts["p2"].run(import_commands(root_filesystem()))
        hosts["p1"].run(CREATE, SERVE.encode())
        hosts.laptop.shoal("migrate", "prepare", *hosts.package())
        stop = "docker exec $(docker ps -q) sh -c 'read server </data/postmaster.pid; kill -INT $server'"
        actions: dict[str, Callable[[], object]] = {
            "its own stop and start": lambda: hosts["p2"].run(stop),
            "an update in Docker": lambda: hosts["p1"].run("docker service update -q --force --update-monitor 1s db"),
            "switch": lambda: hosts.laptop.shoal("migrate", "switch", "-f", "--discard-anonymous-volumes", "db"),
            "back": lambda: hosts.laptop.shoal("migrate", "back", "db"),
        }
        netns = hosts.namespaces["p1"]
        rounds = [{name: pause_of(action, netns) for name, action in actions.items()} for _ in range(runs)]
    pauses = {name: [each[name] for each in rounds] for name in actions}
    pauses["switch, beyond its own stop and start"] = [
        each["switch"] - each["its own stop and start"] for each in rounds
    ]
    print_table(["", "the database's pause"], ([name, spread(seconds, "s")] for name, seconds in pauses.items()))


if __name__ == "__main__":
    main()
