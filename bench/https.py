"""Compare routes with Traefik as a service, in front of the same two tasks on one node.

Run: TRAEFIK=/path/to/traefik python bench/https.py [--rounds N] [--requests N]. Needs root, `haproxy`, and `h2load`
from the package nghttp2-client. Prints the requests per CPU second of each proxy over HTTP/1.1 and HTTP/2, without and
with headers, compression and a rate limit; its memory after that load; the speed of an upload with a round trip of
50 ms; and how long a new route takes to answer with a valid certificate, among 10 routes and among 1,000.
"""

from __future__ import annotations

import argparse
import itertools
import os
import re
import socket
import ssl
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.system.routes.loopback import running
from tests.system.routes.web import HERE, MOUNTED, SETTLE_SECONDS, Web, generations, haproxy_pid
from tests.system.swarm import get
from tests.waiting import wait_for

from shoal.ca.web_certificates import create_authority, issue
from shoal.network.kernel import namespace
from shoal.network.routes import processes
from tables import number as figure
from tables import print_table, spread

HOST = "shop.test"
PORTS = {"Shoal": 443, "Traefik": 8443}
PROTOCOLS = {"HTTP/1.1": ("--h1", "-c32"), "HTTP/2": ("-c8", "-m4")}
NAMES_PER_SERVICE = 10
UPLOAD_MB = 32
# a second service has the same options on both sides, and answers with 4 KB of HTML
OPTIONS_HOST = "options.test"
OPTIONS = (
    "request-header=X-A=1",
    "response-header=X-Frame-Options=DENY",
    "hsts=true",
    "compress",
    "rate-limit=99999/s",
)
MIDDLEWARES = {
    "routers.options.middlewares": "rate,headers,gzip",
    "middlewares.rate.ratelimit.average": "99999",
    "middlewares.rate.ratelimit.burst": "99999",
    "middlewares.headers.headers.customrequestheaders.X-A": "1",
    "middlewares.headers.headers.framedeny": "true",
    "middlewares.headers.headers.stsseconds": "31536000",
    "middlewares.gzip.compress": "true",
}
LOADS = {"": f"https://{HOST}:{{}}/", " with options": f"https://{OPTIONS_HOST}:{{}}/page"}
GZIP = "-Haccept-encoding: gzip"


def start_traefik(web: Web, program: str) -> int:
    """Run Traefik with a certificate of the same kind; return its pid."""
    folder, authority = web.lab.scratch / "traefik", create_authority("traefik", time.time_ns())
    folder.mkdir()
    (folder / "tls.pem").write_text(issue(authority, HOST, time.time_ns()))
    (folder / "tls.yaml").write_text("tls: {certificates: [{certFile: /conf/tls.pem, keyFile: /conf/tls.pem}]}")
    web.trust(authority.certificate)
    mounts = {program: "/traefik", folder: "/conf", web.manager.socket_path: "/var/run/docker.sock"}
    # for a build that needs the dynamic loader
    mounts |= {each: each for each in MOUNTED}
    web.manager.docker(
        *("service", "create", "-d", "--name=traefik", "--network=proxy"),
        "--publish=mode=host,published=8443,target=443",
        *(f"--mount=type=bind,src={source},dst={target}" for source, target in mounts.items()),
        *("busybox", "/traefik", "--providers.swarm", "--providers.swarm.exposedbydefault=false"),
        *("--providers.file.filename=/conf/tls.yaml", "--entrypoints.websecure.address=:443"),
        *("--global.checknewversion=false", "--global.sendanonymoususage=false"),
    )
    web.until(200, f"https://{HOST}:8443/")
    container = web.manager.docker("ps", "-q", "--filter=name=traefik").stdout.strip()
    return int(get(web.manager, f"/containers/{container}/json")["State"]["Pid"])


def cpu_seconds(pids: list[int]) -> float:
    fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids)
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def resident_mb(pids: list[int], field: str = "VmRSS") -> float:
    statuses = (Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(int(each.partition(f"{field}:")[2].split()[0]) for each in statuses) * 1024 / 1e6


def requests_per_cpu_second(
    web: Web, url: str, port: int, pids: list[int], words: tuple[str, ...], count: int
) -> float:
    before = cpu_seconds(pids)
    target = (f"--connect-to={web.client.address}:{port}", GZIP, url.format(port))
    said = web.client.execute("h2load", f"-n{count}", *words, *target, timeout=600).stdout
    assert re.search(rf"\b{count} 2xx", said), said
    return count / (cpu_seconds(pids) - before)


def answers(web: Web, context: ssl.SSLContext, host: str) -> bool:
    home, there = namespace.open_current(), os.open(web.client.namespace, os.O_RDONLY)
    try:
        with namespace.entered(there, home):
            plain = socket.create_connection((web.client.address, 443))
        with plain, context.wrap_socket(plain, server_hostname=host) as connection:
            connection.sendall(f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
            return connection.recv(12) == b"HTTP/1.1 200"
    except ssl.SSLCertVerificationError:
        return False
    finally:
        os.close(home)
        os.close(there)


def seconds_for_new_route(web: Web, host: str) -> float:
    """Give the running service another name."""
    context, service = ssl.create_default_context(cafile=web.roots), get(web.manager, "/services/shop")  # noqa: TID251
    service["Spec"]["Labels"]["shoal.https"] = f"{HOST},{host}"
    begun = time.monotonic()
    status, said = web.manager.request(
        "POST", f"/services/shop/update?version={service['Version']['Index']}", service["Spec"]
    )
    assert status == 200, said
    while not answers(web, context, host):
        assert time.monotonic() < begun + SETTLE_SECONDS
        time.sleep(0.01)
    return time.monotonic() - begun


def add_routes(web: Web, total: int) -> None:
    for first in range(len(web.routes()), total, NAMES_PER_SERVICE):
        names = ",".join(f"other{number}.test" for number in range(first, min(total, first + NAMES_PER_SERVICE)))
        spec = {"Name": f"other{first}", "Labels": {"shoal.https": names}, "Mode": {"Replicated": {"Replicas": 0}}}
        status, said = web.manager.request(
            "POST", "/services/create", spec | {"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}
        )
        assert status == 201, said
    wait_for(
        lambda: all(each["Certificate"]["NotAfter"] for each in web.routes().values()), "certificates", SETTLE_SECONDS
    )


def upload_rates(web: Web, rounds: int) -> list[float]:
    file = web.lab.scratch / "upload"
    file.write_bytes(bytes(UPLOAD_MB * 10**6))

    def rate(port: int) -> float:
        url = f"https://{HOST}:{10000 + port}/"
        web.until(200, url)
        begun = time.monotonic()
        assert web.ask(url, "--http2", "--data-binary", f"@{file}").body["bytes"] == UPLOAD_MB * 10**6
        return UPLOAD_MB / (time.monotonic() - begun)

    with running(*web.client.command_line(sys.executable, str(HERE / "delay.py"), web.client.address, "0.025")):
        rates = [[rate(port) for port in PORTS.values()] for _ in range(rounds)]
    return [statistics.median(each) for each in zip(*rates, strict=True)]


def create_site(web: Web, name: str, options: tuple[str, ...], middlewares: dict[str, str]) -> None:
    labels = middlewares | {
        f"routers.{name}.rule": f"Host(`{name}.test`)",
        f"routers.{name}.tls": "true",
        f"services.{name}.loadbalancer.server.port": "8000",
    }
    words = ("enable=true", "swarm.network=proxy", *(f"http.{key}={value}" for key, value in labels.items()))
    flags = (*(f"--label=traefik.{each}" for each in words), *(f"--https-{each}" for each in options))
    web.create(name, f"--https={name}.test", "--replicas=2", "--network=proxy", *flags)
    web.wait_for_tasks(f"{name}.test", 2)


def compare(web: Web, pids: dict[str, list[int]], rounds: int, count: int) -> None:
    rows = {}
    for port in PORTS.values():
        said = web.until(200, LOADS[" with options"].format(port), "-k", GZIP, "-D-", "-o/dev/null").text
        assert all(each in said for each in ("content-encoding: gzip", "x-frame-options", "strict-transport")), said
    for (load, url), (protocol, words) in itertools.product(LOADS.items(), PROTOCOLS.items()):
        rates: dict[str, list[float]] = {name: [] for name in PORTS}
        for _ in range(rounds):
            for name, port in PORTS.items():
                rates[name].append(requests_per_cpu_second(web, url, port, pids[name], words, count))
        rows[f"{protocol} requests per CPU second{load}"] = [statistics.median(rates[name]) for name in PORTS]
    for what, field in (
        ("resident MB, for Shoal with the supervisor", "VmRSS"),
        ("of those, not from files", "RssAnon"),
    ):
        rows[what] = [resident_mb(pids[name], field) for name in PORTS]
    rows["HTTP/2 upload with a round trip of 50 ms, MB/s"] = upload_rates(web, rounds)
    print_table(["", *PORTS, "ratio"], ([what, *map(figure, (a, b, a / b))] for what, (a, b) in rows.items()))


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--requests", type=int, default=20_000)
    given = parser.parse_args()
    if "TRAEFIK" not in os.environ:
        parser.error("set TRAEFIK to the path of the program traefik")
    with running_lab(managers=1, workers=0) as lab:
        web = Web(lab)
        web.manager.docker("network", "create", "-d", "overlay", "proxy")
        create_site(web, "shop", (), {})
        create_site(web, "options", OPTIONS, MIDDLEWARES)
        web.trust_the_swarm()
        ours = [haproxy_pid(web.client), processes.group_of(generations(web.client)[-1])]
        compare(
            web, {"Shoal": ours, "Traefik": [start_traefik(web, os.environ["TRAEFIK"])]}, given.rounds, given.requests
        )
        rows = []
        for total in (10, 1000):
            add_routes(web, total)
            backlog_seconds = seconds_for_new_route(web, f"last{total}.test")
            seconds = [seconds_for_new_route(web, f"new{total}-{number}.test") for number in range(10)]
            megabytes = resident_mb([haproxy_pid(web.client)])
            rows.append([f"{total:,}", spread(seconds, "s"), f"{figure(backlog_seconds)} s", f"{megabytes:.0f} MB"])
        print_table(["routes", "a new one serves", "the same right after adding all others at once", "HAProxy"], rows)


if __name__ == "__main__":
    main()
