"""Real servers for S3 (SeaweedFS) and SFTP (rclone) inside a lab, which has no way out."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.daemon import REPOSITORY
from tests.waiting import wait_for

# the same in every lab, like the name of a real server
ADDRESS = "203.0.113.9"
SFTP_PORT, GRPC_OFFSET = 2022, 10_000
KEYS = {"AWS_ACCESS_KEY_ID": "shop", "AWS_SECRET_ACCESS_KEY": "not a secret"}
START_SECONDS = 120
_PLACES = f"{REPOSITORY}/.cache/rclone/bin:{REPOSITORY}/.cache/storage/bin:{os.environ['PATH']}"
WEED, RCLONE = (shutil.which(name, path=_PLACES) for name in ("weed", "rclone"))
needs_storage = pytest.mark.skipif(
    not (WEED and RCLONE), reason="SeaweedFS or rclone is missing: run scripts/setup --gate"
)


class Storage:
    """Its data stays in `directory`, so it can be started again in another lab."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        # SeaweedFS names sockets in /tmp after its ports, so two servers must differ in them even in separate labs
        first = 10_000 + 4 * (os.getpid() % 2500)
        self._ports = {part: first + offset for offset, part in enumerate(("master", "volume", "filer", "s3"))}
        (directory / "data").mkdir(parents=True)
        for name in ("host", "user"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / name], check=True)
        credentials = [{"accessKey": KEYS["AWS_ACCESS_KEY_ID"], "secretKey": KEYS["AWS_SECRET_ACCESS_KEY"]}]
        identity = {"name": "shop", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        (directory / "sftp").mkdir()

    def _public_key(self, name: str) -> str:
        return " ".join((self._directory / f"{name}.pub").read_text().split()[:2])

    def s3(self) -> tuple[str, dict[str, str]]:
        """Return a repository's address, and the other lines of its secret."""
        return f"s3:http://{ADDRESS}:{self._ports['s3']}/backups", KEYS

    def sftp(self, host_key: str = "host") -> tuple[str, dict[str, str]]:
        key = base64.b64encode((self._directory / "user").read_bytes()).decode()
        known = f"[{ADDRESS}]:{SFTP_PORT} {self._public_key(host_key)}"
        return f"sftp://shop@{ADDRESS}:{SFTP_PORT}//backups", {"SSH_KEY_BASE64": key, "SSH_KNOWN_HOSTS": known}

    @contextlib.contextmanager
    def running(self, lab: Lab) -> Iterator[None]:
        """Serve on the loopback interface of m1, to which the other nodes get a route."""
        node, *others = lab.nodes
        node.execute("ip", "address", "add", f"{ADDRESS}/32", "dev", "lo")
        for other in others:
            other.execute("ip", "route", "add", ADDRESS, "via", node.address)
        assert "default" not in node.execute("ip", "route").stdout
        words = [WEED, "server", "-dir=data", "-ip=127.0.0.1", "-master.telemetry=false", "-volume.preStopSeconds=0"]
        words += [
            "-master.volumeSizeLimitMB=256",
            "-volume.max=40",
            "-volume.port=8380",
            "-filer.localSocket=filer.sock",
        ]
        words += ["-s3", "-s3.config=s3.json", "-s3.ip.bind=0.0.0.0", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]
        words += [f"-{part}.port={port}" for part, port in self._ports.items()]
        sftp = [RCLONE, "serve", "sftp", "sftp", f"--addr=:{SFTP_PORT}", "--key=host", "--authorized-keys=user.pub"]
        sftp += ["--config=", "--cache-dir=cache"]

        def is_ready() -> bool:
            probe = ("curl", "--fail", "--silent", "--max-time", "5")
            places = (f"{self._ports['master']}/dir/assign", f"{self._ports['s3']}/healthz")
            return all(not node.execute(*probe, f"127.0.0.1:{each}", check=False).returncode for each in places)

        try:
            with self._serving(node, sftp), self._serving(node, words):
                wait_for(is_ready, "SeaweedFS is ready", START_SECONDS)
                yield
        finally:
            for part, port in self._ports.items():
                Path(f"/tmp/seaweedfs-{part}-grpc-{port + GRPC_OFFSET}.sock").unlink(missing_ok=True)

    @contextlib.contextmanager
    def _serving(self, node: LabNode, words: list[str]) -> Iterator[None]:
        with (self._directory / "log").open("a") as log:
            process = subprocess.Popen(node.command_line(*words), cwd=self._directory, stdout=log, stderr=log)
        try:
            yield
        except BaseException:
            print((self._directory / "log").read_text()[-1000:])
            raise
        finally:
            process.terminate()
            try:
                process.wait(60)
            finally:
                process.kill()
                process.wait()
