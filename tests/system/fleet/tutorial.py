"""Runs the production tutorial as printed, except for the blocks with the reader's own values."""

import shlex
import subprocess

from shoal.lab.image import busybox_archive
from tests.system.daemon import write_shoal_program
from tests.system.debian_images import SEARCH_PATH, SETTINGS, root_filesystem
from tests.system.status.webhook_receiver import URL
from tests.system.test_docs import DOCS, blocks

# on an emulated machine, each further megabyte takes a third of a second
ONLY_POSTGRES = "dash coreutils grep sed libc-bin gosu postgresql"
OWN_VALUES = ("A=", "BUCKET=", "WEBHOOK=")


def tutorial_script(values: str, site: str, preparation: str = "") -> str:
    """`site`: the address and port that the domain leads to. `preparation`: runs once the swarm is formed."""
    printed = blocks(DOCS / "tutorial" / "production.md")
    forming, *rest = (block for block in printed if not block.startswith(OWN_VALUES))
    values += f" DOMAIN=shop.test KEY_ID=x KEY=x WEBHOOK={URL} HEARTBEAT={URL}"
    changes = shlex.join(("--change", "\n".join((SEARCH_PATH, *SETTINGS["postgres:17"]))))
    postgres = root_filesystem(ONLY_POSTGRES)
    images = f"shoal image import busybox.tar busybox; shoal image import {changes} {postgres} postgres:17"
    curl = f"--silent --noproxy '*' --cacert <(shoal route authority) --connect-to shop.test:443:{site}"
    # `doctor` may object to what other tests' daemons leave in this kernel; the next commands show a real failure
    return "\n".join(
        [values, f'curl() (command curl {curl} "$@")', forming, "set -euxo pipefail", images, preparation, *rest]
    )


def run_tutorial(script: str, laptop, folder, *enter: str) -> None:
    (folder / "busybox.tar").write_bytes(busybox_archive())
    write_shoal_program(laptop.directory)
    environment = laptop.environment | {"DOCKER_BUILDKIT": "0"}
    subprocess.run(
        [*enter, "bash", "-c", script], cwd=folder, env=environment, stdin=subprocess.DEVNULL, timeout=3600, check=True
    )
    assert (folder / "shop" / "web" / "index.html").read_text() == "Welcome\n"
