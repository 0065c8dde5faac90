"""The package of this checkout, and machines that have it installed."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.image import CannotBuild, Image, bare_image_of, image_of
from tests.hosts.machine import CannotBoot, Machine

REPOSITORY = Path(__file__).resolve().parents[2]
PORTS = (8888, 9999)
# an image whose web server says the name of the container it runs in
MAKE_IMAGE = r"""
mkdir -p /tmp/image/bin /tmp/image/etc /tmp/image/tmp
cp /bin/busybox /tmp/image/bin/
for program in $(/bin/busybox --list); do [ $program = busybox ] || ln -s busybox /tmp/image/bin/$program; done
echo root:x:0:0:root:/:/bin/sh >/tmp/image/etc/passwd
cat >/tmp/image/bin/serve <<'EOF'
#!/bin/sh
mkdir -p /tmp/www
hostname >/tmp/www/index.html
exec httpd -f -p 80 -h /tmp/www
EOF
chmod +x /tmp/image/bin/serve
tar -C /tmp/image -c . | docker import - box:latest
"""


def install(machine: Machine, package: Path) -> None:
    """Install the package as an administrator would, with a firewall that closes all but the remote shell."""
    machine.run("ufw allow ssh && ufw --force enable")
    machine.send(package, "/root/shoal.deb")
    # syncing each of its files is slow on an emulated disk
    machine.run("apt-get install -y -o Dpkg::Options::=--force-unsafe-io /root/shoal.deb; sync")
    machine.run(MAKE_IMAGE)


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the package of this checkout."""
    directory = tmp_path_factory.mktemp("package")
    done = subprocess.run(
        [str(REPOSITORY / "scripts" / "package"), str(directory)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    (path,) = directory.glob("*.deb")
    return path


def image_or_skip(suite: str, bare_for: str = "") -> Image:
    """Return the image of a release, or skip the test where none can be made. `bare_for`: an architecture."""
    try:
        return bare_image_of(suite, bare_for) if bare_for else image_of(suite)
    except CannotBuild as error:
        pytest.skip(f"no machine of {suite} can be made: {error}")


@pytest.fixture(scope="module", params=["bookworm", "trixie"], ids=["debian12", "debian13"])
def host(request: pytest.FixtureRequest, package: Path) -> Iterator[Machine]:
    """Boot a machine, turn its firewall on, install the package."""
    with contextlib.closing(Machine(image_or_skip(request.param), ports=PORTS)) as machine:
        try:
            machine.boot()
        except CannotBoot as error:
            pytest.skip(f"a machine of {request.param} does not boot: {error}")
        install(machine, package)
        yield machine
