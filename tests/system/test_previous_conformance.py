"""The conformance tests of the previous release, as they were, against today's `shoald` and `shoal`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import pytest

from tests.conformance.replies.vectors import find_replies
from tests.system.daemon import REPOSITORY
from tests.system.releases import PREVIOUS, extract

pytestmark = [pytest.mark.root, pytest.mark.long]

# wrong results that those tests expect: the file, what it says, and what is right
CORRECTIONS = (
    # refusals named fields of the API instead of flags
    ("test_bad_input.py", '"Hostname: invalid name"', '"--hostname: invalid name"'),
    ("test_bad_input.py", '"StopGracePeriod cannot be', '"--stop-grace-period cannot be'),
    ("test_bad_input.py", '"OomScoreAdj -500:', '"--oom-score-adj -500:'),
    ("test_bad_input.py", "invalid port filter: x", "invalid filter 'publish=x'"),
    ("test_local_networks.py", "Internal of docker_gwbridge", "--internal of docker_gwbridge"),
    ("test_local_networks.py", "EnableIPv6 of docker_gwbridge", "--ipv6 of docker_gwbridge"),
    ("test_payloads.py", "ContainerSpec.Env: invalid template", "--env: invalid template"),
    (
        "test_placement.py",
        'service label shoal.pid-mode: this swarm does not allow it" in refused',
        '--pid-mode: this swarm does not allow it" in refused',
    ),
    ("test_updates.py", 'service label shoal.update.canary: "half"', '--canary: "half"'),
    # a service that could never run was accepted
    ("test_payloads.py", '{{ secret "none" }}', '{{ if .Node.ID }}{{ secret "none" }}{{ end }}'),
    # Docker finds only running containers by their ports
    ("test_containers.py", ' == listed("expose=81/tcp") == ["first"]', ' == ["first"]'),
    # a prune took the images of services, and left the containers of ended tasks; sizes lacked the images' archives
    (
        "test_images.py",
        'assert "Deleted Images:" in shoal("image", "prune", "--all", "--force").stdout',
        'shoal("rmi", *set(shoal("images", "--all", "--quiet").stdout.split()))',
    ),
    ("test_images.py", '"Total reclaimed space: 5kB" in said', 'said.strip().endswith("kB")'),
    ("test_images.py", '30_000 + image["Size"]', '30_000 + client.images.get("busybox").attrs["Size"]'),
    ("test_shoal_reach.py", 'told.replace("  - unused build cache\\n", "")', "told"),
    (
        "test_shoal_reach.py",
        'removes nothing."""\n',
        'removes nothing."""\n    daemon.docker("container", "prune", "--force")\n',
    ),
    # a plan announced updates that changed nothing, and succeeded for a stack that couldn't be deployed
    ("test_stacks.py", "0 to create, 2 to update, 3 to keep", "0 to create, 0 to update, 5 to keep"),
    (
        "test_stacks.py",
        'f"! {reason}" in daemon.shoal("stack", "plan", "-c", file, "shop")',
        'reason in daemon.shoal("stack", "plan", "-c", file, "shop", check=False)',
    ),
    # the list of nodes has one more column, at its end
    ("test_shoal_command.py", '            ("node", "ls"),\n', ""),
    ("test_shoal_command.py", '            ("node", "ls", "--format", "{{json .}}"),\n', ""),
    # a missing folder that Compose creates was refused
    ("test_stacks.py", "/srv/is-not-there:/x'", "/srv/is-not-there:/x:ro'"),
)
# where Shoal's answers differ from Docker's on purpose
FROM_TODAY = ("differential/shoal.txt", "differential/test_transcript.py")


def test_they_pass(tmp_path):
    extract(PREVIOUS, tmp_path)
    # The tests import their own release's modules, which are internal; the programs that they start are found in src.
    (tmp_path / "src").rename(tmp_path / "imported")
    for name in ("src", ".cache", ".venv"):
        (tmp_path / name).symlink_to(REPOSITORY / name)
    for name, wrong, right in CORRECTIONS:
        file = tmp_path / "tests" / "conformance" / name
        assert wrong in file.read_text()
        file.write_text(file.read_text().replace(wrong, right))
    for name in FROM_TODAY:
        shutil.copy(REPOSITORY / "tests" / "conformance" / name, tmp_path / "tests" / "conformance" / name)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    if (replies := find_replies()) is not None:
        environment["SHOAL_VECTORS"] = str(replies.parent)
    command = [sys.executable, "-m", "pytest", "-o", "pythonpath=. imported", "-m", "not long", "tests/conformance"]
    assert subprocess.run(command, cwd=tmp_path, env=environment, check=False).returncode == 0
