"""Builds the recipe's own Dockerfile on a stand-in for its base image.

A lab has no way to a package mirror, so Buildah builds on this machine, and the tests load the result.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.system.backups.storage import RCLONE
from tests.system.daemon import REPOSITORY

RECIPE = REPOSITORY / "src/shoal/recipes/postgres"
MAKE_BASE = Path(__file__).with_name("make-base.sh")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "shoal-test-postgres"
CERTIFICATE, KEY = CACHE / "storage.crt", CACHE / "storage.key"
BASE, BUILT = "docker.io/library/postgres:17-trixie", "recipe:built"
KEPT_IMAGES = 4
BASE_SETTINGS = (
    "--env=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/lib/postgresql/17/bin",
    "--env=LANG=en_US.utf8",
    "--env=PGDATA=/var/lib/postgresql/data",
    "--volume=/var/lib/postgresql/data",
    "--stop-signal=SIGINT",
    "--cmd=postgres",
)
needs_recipe_image = pytest.mark.skipif(
    not (RCLONE and all(map(shutil.which, ("buildah", "debootstrap", "micromamba")))),
    reason="Buildah, debootstrap, micromamba or rclone is missing: run scripts/setup --gate",
)


def recipe_image(packages: str = "") -> Path:
    """Return an archive for `docker load`, in which the image is called `BUILT`."""
    sources = [MAKE_BASE, *sorted(each for each in RECIPE.rglob("*") if each.is_file() and each.suffix != ".pyc")]
    archive = CACHE / f"image-{packages.replace(' ', '+')}-{_mark(sources)}.tar"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not archive.exists():
            _make_base()
            for outdated in sorted(CACHE.glob("image-*"), key=os.path.getmtime)[:-KEPT_IMAGES]:
                outdated.unlink()
            _build(packages, archive)
    return archive


def matching_17() -> Path:
    """Return a PostgreSQL 17 from the same source as the image's 18.

    The public image gets all versions from one repository. Here, Debian's 17 may be of a later release than that 18.
    """
    if not (folder := CACHE / "postgresql-17").exists():
        place = ("--always-copy", "-p", folder, "--relocate-prefix", "/usr/lib/postgresql/17")
        _run("micromamba", "create", "-q", "-y", *place, "--override-channels", "-c", "conda-forge", "postgresql=17")
    return folder


def _build(packages: str, archive: Path) -> None:
    # pip must trust what this machine trusts
    (CACHE / "pip.conf").write_text("[global]\ncert = /run/authorities.crt\n")
    mounts = (f"-v={CACHE}/pip.conf:/etc/pip.conf:ro", "-v=/etc/ssl/certs/ca-certificates.crt:/run/authorities.crt:ro")
    flags = ("--isolation=chroot", "--pull-never", "--layers", "--format=docker", f"--build-arg=PACKAGES={packages}")
    _buildah("build", *flags, *mounts, "--tag=recipe", RECIPE)
    draft = archive.with_suffix(".draft")
    _buildah("push", "recipe", f"docker-archive:{draft}:{BUILT}")
    draft.rename(archive)


def _make_base() -> None:
    done = CACHE / f"base-{_mark([MAKE_BASE])}"
    if done.exists():
        return
    subject = ("-subj", "/CN=test storage", "-days", "3650")
    _run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", KEY, "-out", CERTIFICATE, *subject)
    with tempfile.TemporaryDirectory(dir=CACHE) as directory:
        _run("unshare", "--mount", "bash", MAKE_BASE, f"{directory}/root", CERTIFICATE)
        container = _buildah("from", "scratch")
        _buildah("add", container, f"{directory}/root", "/")
    _buildah("config", *BASE_SETTINGS, container)
    _buildah("commit", "--rm", "--format=docker", container, BASE)
    done.touch()


def _mark(files: list[Path]) -> str:
    return hashlib.sha256(b"".join(each.read_bytes() for each in files)).hexdigest()[:12]


def _buildah(*words: str | Path) -> str:
    storage = (f"--root={CACHE}/layers", f"--runroot={CACHE}/run", "--storage-driver=overlay")
    return _run("unshare", "--mount", "buildah", *storage, *words)


def _run(*words: str | Path) -> str:
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout.strip()
