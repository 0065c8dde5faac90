"""Every command block of the README, as printed, by a user who isn't root, in a fresh clone of the last commit.

Nothing has a way out: Python's packages and the parts of the bundle are downloaded beforehand. The hosts a, b and c
are namespaces that get the real bundle, with stand-ins for systemd, dnf and nginx's image.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.cli.fleet import bundle
from tests.readme import REPOSITORY, blocks, download_wheels
from tests.system.debian_images import SEARCH_PATH, SETTINGS, root_filesystem
from tests.system.first_hour.user import User, ordinary_user
from tests.system.fleet.hosts import Host, routed, running_hosts
from tests.system.fleet.laptop import DEFAULTS

pytestmark = pytest.mark.root

SUBNETS = {"a": "10.78.1", "b": "10.78.2", "c": "10.78.3", "laptop": "10.78.4"}
COMMANDS = [text for language, text in blocks() if language in ("", "sh", "bash")]
# `scripts/test` needn't repeat all that this run has tested
SAMPLE_OF_TESTS = "-k test_example --maxprocesses=1"
LIKE_ROCKY = """
rm /usr/bin/apt-get /usr/bin/dpkg*
ln -s /bin/true /usr/bin/dnf
/usr/sbin/sshd -f {root}/sshd -o PidFile=none
"""
# these hosts share their kernel with other tests, whose leftovers `fleet up` reports
STOP_AT_FAILURE = """set +e; trap '[[ $BASH_COMMAND = "shoal fleet up"* ]] || exit 1' ERR"""


def prepare_host(host: Host, image: Path) -> None:
    changes = " ".join(f"--change '{each}'" for each in (SEARCH_PATH, *SETTINGS["nginx:1.28"]))
    host.allow_real_installations(after_start=f"docker import {changes} {image} nginx")
    host.run(LIKE_ROCKY.format(root=host.root))


def image_with_a_page(directory: Path) -> Path:
    site = "etc/nginx/conf.d/default.conf"
    (directory / site).parent.mkdir(parents=True)
    (directory / site).write_text('server { listen 80; return 200 "hello\\n"; }')
    image = Path(shutil.copy(root_filesystem(), directory))
    subprocess.run(["tar", "-rf", image, site], cwd=directory, check=True)
    return image


def prepare_home(user: User, key: Path) -> None:
    home = user.home
    (home / "bin/shoal").unlink()
    # without a way out the real one fails too, but only after many attempts
    (home / "bin/micromamba").symlink_to("/bin/false")
    subprocess.run(["git", "clone", "-q", "--depth=1", REPOSITORY.as_uri(), home / "shoal"], check=True)
    python = "--python-version=" + user.run("python3 -V").split()[1]
    download_wheels(home / "wheels", python, "-r", "requirements-dev.lock")
    download_wheels(home / "wheels", python, "pip", "setuptools", "wheel")
    architecture = user.run("dpkg --print-architecture").strip()
    own = next(each for each in bundle.own_bundles() if each.architecture == architecture)
    bundle.build(own)
    shutil.copytree(Path(own.path).parent / "downloads", home / ".cache/shoal/downloads")
    (home / ".ssh").mkdir()
    shutil.copy(key, home / ".ssh/id_ed25519")
    (home / ".ssh/config").write_text(DEFAULTS)
    subprocess.run(["chown", "-hR", f"{user.uid}:{user.uid}", home], check=True)


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    names = "".join(f"{subnet}.2 {name}\n" for name, subnet in SUBNETS.items())
    with (
        routed(SUBNETS) as namespaces,
        running_hosts({name: namespaces[name] for name in "abc"}) as hosts,
        ordinary_user(netns=namespaces["laptop"], hosts=names) as user,
    ):
        image = image_with_a_page(hosts.directory)
        for host in hosts.hosts.values():
            prepare_host(host, image)
        prepare_home(user, hosts.directory / "key")
        yield user


@pytest.mark.parametrize("block", COMMANDS, ids=lambda block: Path(block.split()[0]).name)
def test_a_block_runs_as_printed(user: User, block: str) -> None:
    variables = f'PIP_NO_INDEX=1 PIP_FIND_LINKS=~/wheels PYTEST_ADDOPTS="{SAMPLE_OF_TESTS}"'
    said = user.run(f"export {variables}; cd shoal; {STOP_AT_FAILURE}\n{block}")
    print(said)
    assert set(re.findall(r": problem: ([^:]+):", said)) <= {"leftovers"}
    assert "curl " not in block or "hello" in said.splitlines()
    assert "No container can run here" not in said
