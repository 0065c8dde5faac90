"""A lab with routes: its application, requests to it, its load, and an ACME server."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from shoal.ca.web_certificates import create_authority, key_text, new_key
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.network.routes.admin_socket import connected
from tests.system.swarm import get
from tests.waiting import wait_for

HERE = Path(__file__).parent
SETTLE_SECONDS = 120
# the application runs on this machine's Python
MOUNTED = tuple(dict.fromkeys(("/usr", "/lib", "/lib64", sys.base_prefix, sys.prefix, str(HERE))))


def app_words(port: int = 8000, delay_seconds: float = 0) -> list[str]:
    """Return the end of a command that creates a service with the application."""
    mounts = [f"--mount=type=bind,src={path},dst={path},readonly" for path in MOUNTED if Path(path).exists()]
    return [*mounts, "busybox", sys.executable, "-I", str(HERE / "app.py"), str(port), str(delay_seconds)]


class Answer:
    def __init__(self, done: subprocess.CompletedProcess[str]) -> None:
        self.text, _, last = done.stdout.rpartition("\n")
        facts = json.loads(last)
        self.status, self.version, self.redirect = facts["http_code"], facts["http_version"], facts["redirect_url"]
        self.error = done.stderr

    @property
    def body(self) -> dict:
        assert self.status == 200, (self.status, self.text, self.error)
        return json.loads(self.text)


class Web:
    """Requests are sent from the node `client`."""

    def __init__(self, lab: Lab, client: str = "m1") -> None:
        self.lab, self.client = lab, lab.node(client)
        self.manager = self.client
        self.roots = lab.scratch / "roots.pem"
        self.roots.write_text("")

    def trust(self, root: str) -> None:
        self.roots.write_text(self.roots.read_text() + root)

    def trust_the_swarm(self) -> None:
        wait_for(lambda: self.manager.ask("GET", "/shoal/routes/authority").status == 200, "the authority exists")
        self.trust(self.manager.shoal("route", "authority").stdout)

    def create(self, name: str, *flags: str, **app: float) -> None:
        self.manager.shoal("service", "create", "-d", "--name", name, "--https-port=8000", *flags, *app_words(**app))

    def ask(self, url: str, *words: str, through: str = "") -> Answer:
        address = self.lab.node(through).address if through else self.client.address
        options = ("-sS", "--noproxy", "*", "--max-time", "90", "--path-as-is", "--cacert", str(self.roots))
        words = (*words, "--connect-to", f"::{address}:", "-w", "\n%{json}", url)
        return Answer(self.client.execute("curl", *options, *words, check=False))

    def until(self, status: int, url: str, *words: str, through: str = "") -> Answer:
        """Return the first answer with this status."""
        answers = []

        def has_status() -> bool:
            answers.append(self.ask(url, *words, through=through))
            return answers[-1].status == status

        try:
            wait_for(has_status, f"{url} answers {status}", SETTLE_SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}: {vars(answers[-1])}, {self.routes()}") from None
        return answers[-1]

    def routes(self) -> dict[str, dict]:
        return {each["Address"]: each for each in get(self.manager, "/shoal/routes")}

    def wait_for_tasks(self, address: str, count: int) -> None:
        def has_them() -> bool:
            route = self.routes()[address]
            return len(route["Tasks"]) == count and not route["Errors"]

        wait_for(has_them, f"{address} has {count} tasks", SETTLE_SECONDS)

    @contextlib.contextmanager
    def load(self, host: str, *through: str, pause_seconds: float = 0.04) -> Iterator[Load]:
        addresses = [self.lab.node(name).address for name in through]
        command = self.client.command_line(
            sys.executable, str(HERE / "clients.py"), str(self.roots), str(pause_seconds), host, *addresses
        )
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield Load(process)
            finally:
                process.kill()


class Load:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def so_far(self) -> dict:
        print(file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())

    def go_on(self, requests: int = 200) -> dict:
        """Wait until each protocol has had more answers, and check that nothing has failed."""
        before = self.so_far()["counts"]
        wanted = {"http1": requests, "http2": requests, "websocket": 10, "new connection": 2}

        def has_gone_on() -> bool:
            now = self.so_far()
            assert not now["failures"], now
            return all(now["counts"].get(kind, 0) >= before.get(kind, 0) + more for kind, more in wanted.items())

        wait_for(has_gone_on, "the clients get answers", SETTLE_SECONDS + requests / 100)
        return self.so_far()

    def end(self) -> dict:
        self._process.stdin.close()
        return json.loads(self._process.stdout.readline())


def generations(node: LabNode) -> list[Path]:
    return sorted(
        (each.parent for each in node.exec_root.glob("gateway/*/admin.sock")), key=lambda each: int(each.name)
    )


def haproxy_pid(node: LabNode) -> int:
    with connected(generations(node)[-1]) as admin:
        return int(admin.facts()["Pid"])


class Pebble:
    """Let's Encrypt's test server on a node of the lab, with a name server for which every name is another node."""

    def __init__(self, node: LabNode) -> None:
        self._node = node
        self.directory = f"https://{node.address}:14000/dir"
        self.root_file = node.root.parent / "pebble-root.pem"
        self.log = node.root.parent / "pebble.log"

    def _curl(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self._node.execute("curl", "-fsSk", "--noproxy", "*", *words, check=False)

    def issuing_root(self) -> str:
        return self._curl("https://127.0.0.1:15000/roots/0").stdout

    def point(self, host: str, address: str) -> None:
        for action, more in (("clear-a", {}), ("add-a", {"addresses": [address]})):
            assert not self._curl("-d", json.dumps({"host": host, **more}), f"127.0.0.1:8055/{action}").returncode


@contextlib.contextmanager
def running_pebble(
    node: LabNode, target: LabNode, validity_seconds: int = 90 * 86400, name_server: str = "127.0.0.1:8053"
) -> Iterator[Pebble]:
    pebble, scratch = Pebble(node), node.root.parent
    authority = create_authority("pebble", time.time_ns())
    pebble.root_file.write_text(authority.certificate)
    (scratch / "pebble.pem").write_text(_for_address(authority, node.address))
    settings = {"listenAddress": ":14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443}
    settings |= dict.fromkeys(("certificate", "privateKey"), str(scratch / "pebble.pem"))
    (scratch / "pebble.json").write_text(
        json.dumps({"pebble": settings | {"certificateValidityPeriod": validity_seconds}})
    )
    names = [
        "pebble-challtestsrv",
        "-defaultIPv4",
        target.address,
        "-defaultIPv6=",
        "-http01=",
        "-https01=",
        "-tlsalpn01=",
    ]
    server = ["pebble", "-config", str(scratch / "pebble.json"), "-dnsserver", name_server]
    # every order is validated, and no request is refused at random
    environment = os.environ | {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}
    with contextlib.ExitStack() as stack:
        log = stack.enter_context(pebble.log.open("w"))
        for words in (names, server):
            process = subprocess.Popen(node.command_line(*words), stdout=log, stderr=log, env=environment)
            stack.enter_context(process)
            stack.callback(process.kill)
        pebble.pid = process.pid
        wait_for(pebble.issuing_root, "Pebble answers")
        yield pebble


def _for_address(authority, address: str) -> str:
    key = new_key()
    root = x509.load_pem_x509_certificate(authority.certificate.encode())
    signer = serialization.load_pem_private_key(authority.key.encode(), None)
    certificate = (
        x509.CertificateBuilder(
            root.subject, x509.Name([]), key.public_key(), 1, root.not_valid_before_utc, root.not_valid_after_utc
        )
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))]), critical=True)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
        .sign(signer, hashes.SHA256())
    )
    return certificate.public_bytes(serialization.Encoding.PEM).decode() + key_text(key)
