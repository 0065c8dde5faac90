"""Measure deployments of twelve services over SSH with a round trip of 50 ms, beside Docker Swarm.

Run as root: python bench/deploy.py [--rounds 3] [--docker-rounds 1], with DOCKER_PEER_SOCKET set. Each engine gets its
own command, which waits for the services. The monitoring period is the default of 5 s. sshd listens on no port: ssh
starts it behind a pipe that delays each direction.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from datetime import datetime
from pathlib import Path

from engines import Engine, engines
from tables import print_table, spread
from versions import versions

SERVICES = 12
MONITOR_SECONDS = 5
DELAY = """import os, queue, threading, time
pieces = queue.SimpleQueue()
def read():
    while data := os.read(0, 1 << 16):
        pieces.put((time.monotonic() + 0.025, data))
    pieces.put(None)
threading.Thread(target=read, daemon=True).start()
for due, data in iter(pieces.get, None):
    time.sleep(max(0, due - time.monotonic()))
    os.write(1, data)
"""


def prepare_ssh(folder: Path, engine: Engine) -> dict[str, str]:
    """Return the environment of a laptop whose ssh leads to the engine."""
    programs = Path(os.environ.get("SHOAL_COMMAND", sys.executable)).parent
    if len(compared := versions()) > 1:
        programs = compared.get(engine.name, programs)
    path, delay = f"{folder}:{programs}:{os.environ['PATH']}", f"{sys.executable} -IS {folder}/delay.py"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
    Path("/run/sshd").mkdir(exist_ok=True)
    files = {
        "delay.py": DELAY,
        "server": f"HostKey {folder}/key\nAuthorizedKeysFile {folder}/key.pub\nStrictModes no\n"
        f"SetEnv PATH={path} DOCKER_HOST=unix://{engine.path} HOME={folder}\n",
        "client": f"IdentityFile {folder}/key\nIdentitiesOnly yes\n"
        "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n"
        f"LogLevel ERROR\nProxyCommand sh -c '{delay} | /usr/sbin/sshd -i -f {folder}/server | {delay}' 2>/dev/null\n",
        "ssh": f'#!/bin/sh\necho >>{folder}/logins\nexec {shutil.which("ssh")} -F {folder}/client "$@"\n',
    }
    for name, text in files.items():
        (folder / name).write_text(text)
    (folder / "ssh").chmod(0o755)
    return {"PATH": path, "DOCKER_HOST": "ssh://bench.test", "HOME": str(folder)}


def deploy(engine: Engine, folder: Path, environment: dict[str, str], release: int) -> dict[str, float]:
    service = {"image": "busybox", "command": "sleep 9999", "stop_signal": "SIGKILL"}
    # Docker can't give virtual addresses on a kernel without IPVS
    services = {f"s{number}": {**service, "deploy": {"endpoint_mode": "dnsrr"}} for number in range(SERVICES)}
    services["s0"]["environment"] = {"RELEASE": str(release)}
    (folder / "compose.yaml").write_text(json.dumps({"services": services}))
    (folder / "logins").write_text("")
    indexes = {each["Version"]["Index"] for each in engine.call("GET", "/services")}
    known = {each["ID"] for each in engine.call("GET", "/tasks")}
    program = "docker" if engine.name == "Docker" else "shoal"
    words = ["stack", "deploy", "-c", "compose.yaml", "--resolve-image", "never", "--detach=false", "bench"]
    begun = time.monotonic()
    subprocess.run([program, *words], cwd=folder, env=environment, stdout=subprocess.DEVNULL, check=True, timeout=600)
    seconds = time.monotonic() - begun
    tasks = [each for each in engine.call("GET", "/tasks") if each["ID"] not in known]
    starts = (datetime.fromisoformat(each["UpdatedAt"]) - datetime.fromisoformat(each["CreatedAt"]) for each in tasks)
    own_seconds = max(starts).total_seconds() + MONITOR_SECONDS if tasks else 0
    return {
        "seconds": seconds,
        "seconds beyond the slowest task's stop, start and monitoring": seconds - own_seconds,
        "SSH logins": len((folder / "logins").read_text()),
        "services written": sum(each["Version"]["Index"] not in indexes for each in engine.call("GET", "/services")),
    }


def remove_stack(engine: Engine) -> None:
    for service in engine.call("GET", "/services"):
        engine.call("DELETE", f"/services/{service['ID']}")
    while engine.containers() or engine.call("GET", "/tasks"):
        time.sleep(0.2)
    engine.call("DELETE", "/networks/bench_default")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--docker-rounds", type=int, default=1, help="each takes several minutes")
    given = parser.parse_args()
    rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with engines() as found:
        for engine in found:
            with tempfile.TemporaryDirectory(prefix="shoal-bench-") as folder:
                environment = prepare_ssh(Path(folder), engine)
                for _ in range(given.docker_rounds if engine.name == "Docker" else given.rounds):
                    for step, release in (("first deployment", 1), ("nothing changed", 1), ("one service changed", 2)):
                        for name, value in deploy(engine, Path(folder), environment, release).items():
                            rows[f"{step}: {name}"][engine.name].append(value)
                    remove_stack(engine)
    header = (f"{SERVICES} services over SSH", *(engine.name for engine in found))
    print_table(header, ((row, *map(spread, values.values())) for row, values in rows.items()))


if __name__ == "__main__":
    main()
