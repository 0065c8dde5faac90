"""Stand-ins for public images, made from the packages that this machine's apt finds, and kept in the user's cache.

Most share one root filesystem, and differ in their settings. The packages are only unpacked: none of their scripts
runs, so nothing is mounted and nothing on this machine changes.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
import zlib
from pathlib import Path

import pytest

from shoal.lab.node import LabNode

PACKAGES = "dash coreutils grep sed libc-bin curl gosu nginx python3 postgresql pgbackrest etcd-server etcd-client"
# in a second root filesystem, which only long tests need
DATABASE_PACKAGES = "dash coreutils grep sed mawk libc-bin mariadb-server redis-server sqlite3"
# dependencies that only the packages' scripts and PostgreSQL's compiler of queries need
UNUSED = ("libllvm", "libz3", "perl", "libperl", "locales", "libc-l10n", "usrmerge", "base-files", "postgresql-common")
# below /usr. Each node of a lab unpacks every file.
UNUSED_FOLDERS = (
    *(f"share/{name}" for name in ("doc", "man", "locale", "lintian", "perl5", "zoneinfo/right", "zoneinfo/posix")),
    "lib/postgresql/*/lib/bitcode",
    "lib/*/gconv",
)
# Without bytecode in the image, each container of the shop or of the recipe would compile these modules again.
IMPORT_AS_CONTAINERS_DO = (
    "import concurrent.futures.thread, ctypes, dataclasses, encodings.idna, http.server, json, pathlib, runpy, "
    "secrets, shlex, ssl, subprocess, tempfile, typing, xml.etree.ElementTree"
)
BUILD_SECONDS = 900
SEARCH_PATH = "ENV PATH=/usr/local/bin:/usr/local/postgresql:/usr/sbin:/usr/bin"
# the settings of the public images, as far as tests rely on them
SETTINGS = {
    "nginx:1.28": ('CMD ["nginx", "-g", "daemon off;"]', "STOPSIGNAL SIGQUIT"),
    "python:3.13": ('CMD ["python3"]',),
    "postgres:17": (
        'ENTRYPOINT ["docker-entrypoint.sh"]',
        'CMD ["postgres"]',
        "ENV PGDATA=/var/lib/postgresql/data",
        "VOLUME /var/lib/postgresql/data",
        "STOPSIGNAL SIGINT",
    ),
    "etcd:3": ('CMD ["etcd"]',),
}
FILES = {
    "etc/passwd": """\
root:x:0:0::/root:/bin/sh
postgres:x:999:999::/var/lib/postgresql:/bin/sh
nobody:x:65534:65534::/:/bin/false
""",
    "etc/group": "root:x:0:\npostgres:x:999:\nnogroup:x:65534:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
    "etc/nginx/nginx.conf": """\
error_log stderr;
events {}
http {
    access_log /dev/stdout;
    include /etc/nginx/conf.d/*.conf;
}
""",
    # like the public image, it uses the password only for an empty data directory
    "usr/local/bin/docker-entrypoint.sh": """\
#!/bin/sh
set -eu
[ "$1" = postgres ] || exec "$@"
install -d -o postgres -g postgres -m 700 "$PGDATA"
install -d -o postgres -g postgres /run/postgresql
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  gosu postgres initdb --pwfile "$POSTGRES_PASSWORD_FILE" --auth trust
  echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
  printf "listen_addresses = '*'\\njit = off\\n" >>"$PGDATA/postgresql.conf"
  sync "$PGDATA"/*.conf
fi
exec gosu postgres "$@"
""",
}


def import_stand_in(node: LabNode, name: str) -> None:
    """Give a node the stand-in for an image of `SETTINGS`; skip the test on a machine that isn't like Debian."""
    changes = (word for setting in (SEARCH_PATH, *SETTINGS[name]) for word in ("--change", setting))
    node.docker("import", *changes, str(root_filesystem()), name)


def root_filesystem(packages: str = PACKAGES) -> Path:
    """Return the tar archive of the root filesystem, making it first if need be."""
    mark = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:12]
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "shoal-test-images"
    archive = cache / f"{mark}-{zlib.crc32(packages.encode()):x}.tar"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not archive.exists():
            if shutil.which("apt-get") is None:
                pytest.skip("the images are made from Debian's packages, and this machine has no apt")
            for outdated in set(cache.glob("*.tar")) - set(cache.glob(f"{mark}-*")):
                outdated.unlink()
            with tempfile.TemporaryDirectory(dir=cache) as directory:
                scratch = Path(directory)
                _unpack(_download(scratch / "apt", packages), scratch / "root")
                _run("tar", "--create", "--numeric-owner", "--file", scratch / "tar", "-C", scratch / "root", ".")
                (scratch / "tar").rename(archive)
    return archive


def _download(directory: Path, packages: str) -> list[Path]:
    """Download the packages with all that they depend on, as for a machine on which nothing is installed."""
    for part in ("lists", "archives"):
        (directory / part / "partial").mkdir(parents=True)
    (directory / "status").touch()
    settings = {
        "Dir::State": directory,
        "Dir::State::status": directory / "status",
        "Dir::Cache": directory,
        "Dir::Cache::archives": directory / "archives",
    }
    apt = ("apt-get", "-qq", *(f"-o{name}={value}" for name, value in settings.items()))
    _run(*apt, "update")
    _run(*apt, "install", "--yes", "--download-only", "--no-install-recommends", *packages.split())
    return sorted(path for path in (directory / "archives").glob("*.deb") if not path.name.startswith(UNUSED))


def _unpack(packages: list[Path], root: Path) -> None:
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    for package in packages:
        excluded = (f"--exclude=./usr/{name}" for name in UNUSED_FOLDERS)
        content = _run("dpkg-deb", "--fsys-tarfile", package)
        _run("tar", "--extract", "--keep-directory-symlink", *excluded, "-C", root, content=content)
    for name in ("run", "tmp", "var/lib/postgresql/data"):
        (root / name).mkdir(parents=True, exist_ok=True)
    (root / "tmp").chmod(0o1777)
    (root / "var" / "run").symlink_to("/run")
    for name, text in FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        (root / name).chmod(0o755 if text.startswith("#!") else 0o644)
    for programs in root.glob("usr/lib/postgresql/*/bin"):
        (root / "usr" / "local" / "postgresql").symlink_to(Path("/") / programs.relative_to(root))
    if (root / "usr/bin/python3").exists():
        _run("chroot", root, "/usr/bin/python3", "-I", "-c", IMPORT_AS_CONTAINERS_DO)


def _run(*words: str | Path, content: bytes = b"") -> bytes:
    done = subprocess.run(words, input=content, capture_output=True, check=False, timeout=BUILD_SECONDS)
    assert done.returncode == 0, f"{words}: {done.stderr.decode(errors='replace')[-2000:]}"
    return done.stdout
