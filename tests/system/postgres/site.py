"""A lab with the recipe's image and an S3 server beside it, and the commands that tests of the recipe share."""

from __future__ import annotations

import contextlib
import json
import shlex
import subprocess
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from shoal.compose.recipes.postgres import REVISION
from shoal.lab import kernel
from tests.system.backups.storage import RCLONE
from tests.system.chaos.shell import Shell
from tests.system.chaos.stage import shell_environment
from tests.system.lab import running_lab
from tests.system.postgres.image import BUILT, CERTIFICATE, KEY, recipe_image
from tests.waiting import wait_for

S3_PORT = 9000
PATIENCE_SECONDS = 600
# Members cost as much as their daemons even while they wait. So on a crowded machine, these tests take more CPU time.
PLACES_PER_NODE = 2
_FILTER = 'nsenter --net="$OUTSIDE" nft '
_RULE = f'"table inet s3 {{ chain input {{ type filter hook input priority 0; tcp dport {S3_PORT} %s; }}; }}"'
S3_REFUSES, S3_IS_SILENT = (_FILTER + _RULE % verdict for verdict in ("reject with tcp reset", "drop"))
S3_RETURNS = _FILTER + "delete table inet s3"


@contextlib.contextmanager
def running_storage(shell: Shell, *, is_trusted: bool = True) -> Iterator[None]:
    """Serve S3 at the witness's address, which outlives all hosts. `backups.env` describes it."""
    address = shell.environment["WITNESS"]
    (shell.directory / "s3/bucket").mkdir(parents=True)
    (shell.directory / "backups.env").write_text(
        f"RESTIC_REPOSITORY=s3:https://{address}:{S3_PORT}/bucket\nRESTIC_PASSWORD='a long phrase'\n"
        "AWS_ACCESS_KEY_ID=shop\nAWS_SECRET_ACCESS_KEY=public\n"
    )
    authority = "-x509"
    if is_trusted:
        # this authority is made with the image, which trusts it
        recipe_image()
        authority = f"-CA {CERTIFICATE} -CAkey {KEY}"
    signing = shell.look(
        f"openssl req -newkey rsa:2048 -nodes -keyout s3.key -out s3.crt {authority} -subj /CN={address} "
        f"-addext subjectAltName=IP:{address},DNS:{address}"
    )
    assert signing.succeeded, str(signing)
    if not is_trusted:
        shell.look("echo CA_CERTIFICATE_BASE64=$(base64 -w0 s3.crt) >>backups.env")
    words = ["nsenter", f"--net={shell.environment['OUTSIDE']}", RCLONE, "serve", "s3", "s3", "--config=", "-q"]
    words += [f"--addr=:{S3_PORT}", "--cert=s3.crt", "--key=s3.key", "--auth-key=shop,public", "--etag-hash="]
    words += ["--dir-cache-time=1s", "--cache-dir=s3-cache"]
    with (
        (shell.directory / "s3.log").open("w") as log,
        subprocess.Popen(words, cwd=shell.directory, env=shell.environment, stderr=log) as server,
    ):
        try:
            yield
        finally:
            server.kill()


class Site:
    def __init__(self, shell: Shell) -> None:
        self.shell = shell

    def do(self, line: str) -> str:
        command = self.shell.run(f"set -e\n{line}")
        assert command.succeeded, str(command)
        return command.output

    def equip(self, *stacks: str) -> None:
        """Give a swarm the archive's secret, and the images that the first deployments of these stacks would build."""
        self.do("docker secret create backups backups.env")
        for stack in stacks:
            self.tag_image(stack)

    def tag_image(self, stack: str) -> None:
        tag = f"docker tag {BUILT} {stack}-db-postgres:{REVISION}"
        if not self.shell.look(tag).succeeded:
            self.do(f"docker load -q -i {recipe_image()}; {tag}")

    def deployment(self, stack: str, options: dict, **service: object) -> str:
        """Return the lines that deploy a stack with only a database."""
        options = {"version": 17, "password": "password", "archive": "backups"} | options
        file = {
            "services": {"db": {"provider": {"type": "postgres", "options": options}, **service}},
            "secrets": {"password": {"file": "db_password"}, options["archive"]: {"external": True}},
        }
        text = shlex.quote(json.dumps(file))
        return f"printf %s {text} >{stack}.yaml; shoal stack deploy -q --wait -c {stack}.yaml {stack}"

    def deploy(self, stack: str, options: dict, **service: object) -> None:
        self.do(self.deployment(stack, options, **service))

    def refusal(self, line: str) -> str:
        command = self.shell.run(line)
        assert not command.succeeded, str(command)
        return command.output + command.errors

    def sql(self, stack: str, statement: str, flags: str = "") -> str:
        return self.do(f"shoal exec {stack}_db psql -qAt {flags} -c {shlex.quote(statement)}")

    def lose_segment(self, stack: str, insertion: str) -> None:
        """Insert a row, and remove its segment from the archive."""
        segment = self.sql(stack, f"{insertion} returning pg_walfile_name(pg_current_wal_insert_lsn())")
        self.sql(stack, "select pg_switch_wal()", "-U postgres")
        self.until(f"rm s3/bucket/postgres/{stack}_db/archive/*/*/*/{segment}-*.zst")

    def until(self, line: str) -> None:
        def succeeds() -> bool:
            time.sleep(2)
            return self.shell.look(line).succeeded

        wait_for(succeeds, line, PATIENCE_SECONDS)

    def await_archive(self, stack: str) -> None:
        """Return once `shoal status` says that the present data is safe."""
        now = time.time()

        def is_safe() -> bool:
            time.sleep(2)
            saved = json.loads(self.shell.look("api m1 /shoal/status").output or "{}").get("SavedUntil", {})
            return f"{stack}_db" in saved and datetime.fromisoformat(saved[f"{stack}_db"]).timestamp() > now

        wait_for(is_safe, "the archive has the present data", PATIENCE_SECONDS)

    def logs(self) -> str:
        each = "shoal service ps --no-trunc $0; timeout 20 shoal service logs -t --tail 40 $0"
        return self.shell.look(
            f"docker service ls --format '{{{{.Name}}}}' | grep _db | xargs -n1 sh -c '{each}' 2>&1"
        ).output


@contextlib.contextmanager
def running_site(directory: Path, managers: int, workers: int = 0, *, is_trusted: bool = True) -> Iterator[Site]:
    if is_trusted:
        recipe_image()
    with running_lab(managers, workers, places_per_node=PLACES_PER_NODE) as lab:
        site = Site(Shell(directory, shell_environment(lab, directory), command_seconds=2 * PATIENCE_SECONDS))
        bridge = f"{site.shell.environment['WITNESS']}/{kernel.PREFIX_LENGTH} dev {kernel.BRIDGE}"
        site.do(f'nsenter --net="$OUTSIDE" ip address add {bridge}; echo first >db_password')
        site.do(f'nsenter --net="$OUTSIDE" ip link set {kernel.BRIDGE} address 02:00:00:00:00:01')
        with running_storage(site.shell, is_trusted=is_trusted):
            try:
                yield site
            except Exception:
                print("\n".join(site.shell.transcript), site.logs(), sep="\n")
                raise
