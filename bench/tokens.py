"""Compare requests with a token and with `--tlsverify`, on one daemon with a stack of twelve services.

Run as root in a network namespace of its own: unshare -n python bench/tokens.py [--rounds 15].
"""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import ssl
import subprocess
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from engines import Engine, shoal
from shoal.ca.token_certificates import issue_for_client
from shoal.ca.web_certificates import create_authority, issue
from shoal.language.stack_labels import NAMESPACE_LABEL
from tables import print_table, ratio, spread

REQUESTS = 100
PORTS = {"token": 2376, "--tlsverify": 2375}


def spec(name: str) -> dict[str, object]:
    template = {"ContainerSpec": {"Image": "busybox", "Args": ["sleep", "9999"], "StopSignal": "SIGKILL"}}
    return {"Name": f"shop_{name}", "Labels": {NAMESPACE_LABEL: "shop"}, "TaskTemplate": template}


def connect(port: int, authority: str, own: str, folder: Path) -> http.client.HTTPSConnection:
    (folder / "client.pem").write_text(own)
    context = ssl.create_default_context(cadata=authority)  # noqa: TID251
    context.load_cert_chain(folder / "client.pem")
    return http.client.HTTPSConnection("localhost", port, context=context)


def microseconds(connection: http.client.HTTPSConnection, lines: tuple[str, ...]) -> float:
    body = json.dumps(spec("new") | {"Mode": {"Replicated": {"Replicas": 0}}}).encode()
    begun = time.perf_counter()
    for line in lines:
        if line == "connect":
            connection.close()
            continue
        method, path = line.split()
        connection.request(method, path, body if method == "POST" else None, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
        assert response.status < 300, text
    return (time.perf_counter() - begun) * 1e6


def prepare(engine: Engine) -> dict[str, str]:
    swarm = engine.call("GET", "/swarm")
    swarm["Spec"]["Labels"]["shoal.api-port"] = str(PORTS["token"])
    engine.call("POST", f"/swarm/update?version={swarm['Version']['Index']}", swarm["Spec"])
    for number in range(12):
        engine.call("POST", "/services/create", spec(str(number)))
    while sum(task["Status"]["State"] == "running" for task in engine.call("GET", "/tasks")) < 12:
        time.sleep(0.1)
    return engine.call("POST", "/shoal/tokens", {"Name": "ci", "Role": "deploy", "Stacks": ["shop"]})


CASES = {
    "connect and list services": ("connect", "GET /services"),
    "list services": ("GET /services",),
    "list tasks": ("GET /tasks",),
    "inspect a service": ("GET /services/shop_1",),
    "create and remove a service": ("POST /services/create", "DELETE /services/shop_new"),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=15)
    rounds, now_ns = parser.parse_args().rounds, time.time_ns()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    times: dict[str, dict[str, list[float]]] = {case: defaultdict(list) for case in CASES}
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch:
        folder, authority = Path(scratch), create_authority("bench", now_ns)
        (folder / "ca.pem").write_text(authority.certificate)
        (folder / "server.pem").write_text(issue(authority, "localhost", now_ns))
        files = f"--tlscacert={folder}/ca.pem", f"--tlscert={folder}/server.pem", f"--tlskey={folder}/server.pem"
        with shoal("--tlsverify", *files, "-H", f"tcp://127.0.0.1:{PORTS['--tlsverify']}") as engine:
            token, plain = prepare(engine), "".join(issue_for_client(authority, "root", now_ns)[:2])
            connections = {
                "token": connect(PORTS["token"], token["Authority"], token["Certificate"] + token["Key"], folder),
                "--tlsverify": connect(PORTS["--tlsverify"], authority.certificate, plain, folder),
            }
            for _, (case, lines) in itertools.product(range(rounds), CASES.items()):
                # in turns, since the machine changes its speed, and the first writes of a burst wake more loops
                count = REQUESTS // 10 if "connect" in lines else REQUESTS
                pairs = [{side: microseconds(connections[side], lines) for side in PORTS} for _ in range(count)]
                for side in PORTS:
                    times[case][side].append(sum(pair[side] for pair in pairs) / count)
    rows = ((case, *map(spread, each.values()), ratio(*each.values())) for case, each in times.items())
    print_table(("µs on loopback", "token", "`--tlsverify`", "ratio"), rows)


if __name__ == "__main__":
    main()
