"""Real etcd members for tests: started on loopback or in a network namespace, and ended by process id."""

from __future__ import annotations

import contextlib
import datetime as dt
import ipaddress
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.system.free_ports import free_ports

PROGRAMS = Path(__file__).resolve().parents[3] / ".cache" / "etcd"
START_SECONDS = 30.0
HOUR = dt.timedelta(hours=1)


def find_program(name: str) -> str | None:
    """Return the path of etcd or etcdctl: on the PATH, or where `scripts/setup --dev` has unpacked it."""
    return shutil.which(name) or shutil.which(name, path=str(PROGRAMS))


needs_etcd = pytest.mark.skipif(
    find_program("etcd") is None, reason="etcd is not installed: run scripts/setup --dev, or install etcd-server"
)


class Security:
    """Certificates of an etcd that only answers clients with one. They can be replaced while it runs.

    Args:
        folder: for the files.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.shoald_flags = (
            *("--store-cacert", str(folder / "ca.pem")),
            *("--store-cert", str(folder / "client.pem")),
            *("--store-key", str(folder / "client.key")),
        )
        self.etcd_flags = (
            *("--client-cert-auth", "--trusted-ca-file", str(folder / "ca.pem")),
            *("--cert-file", str(folder / "server.pem"), "--key-file", str(folder / "server.key")),
        )
        self.etcdctl_flags = (
            *("--cacert", str(folder / "ca.pem")),
            *("--cert", str(folder / "client.pem"), "--key", str(folder / "client.key")),
        )

    def issue(self, addresses: Sequence[str]) -> None:
        """Make a new CA, and certificates for the members at some addresses and for their clients."""
        key, now = ec.generate_private_key(ec.SECP256R1()), dt.datetime.now(dt.UTC)
        issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"etcd CA {now.timestamp()}")])
        names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address)) for address in addresses])
        for name, subject_key in (("ca", key), ("server", ec.generate_private_key(ec.SECP256R1())),
                                  ("client", ec.generate_private_key(ec.SECP256R1()))):  # fmt: skip
            subject = issuer if name == "ca" else x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
            builder = x509.CertificateBuilder(issuer, subject, subject_key.public_key(), x509.random_serial_number())
            builder = builder.not_valid_before(now - HOUR).not_valid_after(now + HOUR)
            builder = builder.add_extension(x509.BasicConstraints(ca=name == "ca", path_length=None), critical=True)
            if name != "ca":
                builder = builder.add_extension(names, critical=False)
            certificate = builder.sign(key, hashes.SHA256())
            (self._folder / f"{name}.pem").write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
            (self._folder / f"{name}.key").write_bytes(
                subject_key.private_bytes(
                    serialization.Encoding.PEM,
                    serialization.PrivateFormat.PKCS8,
                    serialization.NoEncryption(),
                )
            )


class Member:
    """One member of an etcd.

    Args:
        folder: for its data and its log.
        name, client_url, peer_url: of this member.
        cluster: all members, as `--initial-cluster` wants them.
        enter: the command that runs another one in the member's network namespace.
        flags: further flags.
        security: certificates for its clients; None: without TLS.
    """

    def __init__(
        self,
        folder: Path,
        name: str,
        client_url: str,
        peer_url: str,
        cluster: str,
        enter: Sequence[str] = (),
        flags: Sequence[str] = (),
        security: Security | None = None,
    ) -> None:
        self.folder, self.name, self.client_url, self._enter = folder, name, client_url, enter
        self.endpoint = client_url.partition("//")[2]
        self.flags = [*flags, *(security.etcd_flags if security is not None else ())]
        self._etcdctl_flags = security.etcdctl_flags if security is not None else ()
        self._command = [
            *("--name", name, "--data-dir", str(folder / name), "--log-level", "warn"),
            *("--listen-client-urls", client_url, "--advertise-client-urls", client_url),
            *("--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url),
            *("--initial-cluster", cluster, "--initial-cluster-state", "new"),
        ]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the process without waiting until it answers."""
        program = find_program("etcd")
        assert program is not None, "tests that use this are marked with needs_etcd"
        with (self.folder / f"{self.name}.log").open("ab") as log:
            self._process = subprocess.Popen(
                [*self._enter, program, *self._command, *self.flags],
                stdout=log,
                stderr=log,
                # with the flags of a service that the machine may have
                env={name: value for name, value in os.environ.items() if not name.startswith("ETCD_")},
            )

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the process."""
        assert self._process is not None, "it was started"
        self._process.send_signal(number)

    def kill(self) -> None:
        """End the process without warning, if it runs."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def revision(self) -> int:
        """Return the current revision of etcd's data."""
        (status,) = json.loads(self.control("endpoint", "status", "--write-out", "json"))
        return int(status["Status"]["header"]["revision"])

    def fill(self, size: int) -> None:
        """Put some bytes under the key `filling`, unless etcd has no space for them."""
        with contextlib.suppress(AssertionError):
            self.control("put", "filling", text="x" * size)

    def control(self, *arguments: str, text: str | None = None) -> str:
        """Run etcdctl with this member and return its output."""
        program = find_program("etcdctl")
        assert program is not None, "etcd-client comes with etcd-server"
        command = [*self._enter, program, "--endpoints", self.client_url, *self._etcdctl_flags, *arguments]
        environment = os.environ | {"ETCDCTL_API": "3"}
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            # what is stored is encrypted
            errors="replace",
            check=False,
            env=environment,
            timeout=60,
            input=text,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def log(self) -> str:
        return (self.folder / f"{self.name}.log").read_text(errors="replace")


class Etcd:
    """An etcd with one or several members."""

    def __init__(self, members: Sequence[Member]) -> None:
        self.members = members

    @property
    def endpoints(self) -> tuple[str, ...]:
        return tuple(member.endpoint for member in self.members)

    @property
    def url(self) -> str:
        """The value for `shoald --store`."""
        return f"etcd://{','.join(self.endpoints)}"

    def start(self) -> None:
        """Start all members and wait until they answer."""
        for member in self.members:
            member.start()
        self.wait_until_up()

    def wait_until_up(self) -> None:
        deadline = time.monotonic() + START_SECONDS
        for member in self.members:
            while True:
                try:
                    member.control("endpoint", "health")
                    break
                except AssertionError:
                    assert time.monotonic() < deadline, member.log()
                    time.sleep(0.1)


@contextlib.contextmanager
def running_etcd(size: int = 1, flags: Sequence[str] = ()) -> Iterator[Etcd]:
    """Run an etcd on free ports of loopback."""
    folder = Path(tempfile.mkdtemp(prefix="shoal-etcd-"))
    ports = free_ports(2 * size)
    urls = [(f"http://127.0.0.1:{ports[n]}", f"http://127.0.0.1:{ports[size + n]}") for n in range(size)]
    cluster = ",".join(f"e{number}={peer}" for number, (_, peer) in enumerate(urls))
    etcd = Etcd([Member(folder, f"e{number}", *each, cluster, flags=flags) for number, each in enumerate(urls)])
    try:
        etcd.start()
        yield etcd
    finally:
        for member in etcd.members:
            member.kill()
        shutil.rmtree(folder)
