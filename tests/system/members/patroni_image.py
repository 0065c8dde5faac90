"""The root filesystem of a stand-in for the image of `old_shop/cluster`, with the Patroni that it names."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.system.debian_images import PACKAGES, root_filesystem

# the replicated shop from before the recipe, whose files users have copied
OLD_SHOP = Path(__file__).with_name("old_shop")
DOCKERFILE = OLD_SHOP / "cluster/Dockerfile"
LIBRARIES = "psycopg2 etcd yaml click prettytable dateutil psutil urllib3 dnspython"
# Patroni may not write bytecode, so without this it would compile its libraries at each start of PostgreSQL.
IMPORT_AS_PATRONI_DOES = (
    "import multiprocessing.popen_spawn_posix, psycopg2, "
    "patroni.__main__, patroni.api, patroni.config, patroni.dcs.etcd3, patroni.ha, patroni.validator"
)


def cluster_filesystem() -> Path:
    version = re.search(r"==([\d.]+)", DOCKERFILE.read_text())[1]
    base = root_filesystem(" ".join([PACKAGES, *(f"python3-{name}" for name in LIBRARIES.split())]))
    archive = base.with_stem(f"{base.stem}-patroni-{version}")
    if not archive.exists():
        with tempfile.TemporaryDirectory(dir=base.parent) as directory:
            root, draft = Path(directory, "root"), Path(directory, "draft.tar")
            root.mkdir()
            subprocess.run(["tar", "--extract", "--numeric-owner", "--file", base, "-C", root], check=True)
            _add_patroni(root, version)
            subprocess.run(["tar", "--create", "--numeric-owner", "--file", draft, "-C", root, "."], check=True)
            draft.rename(archive)
    return archive


def _add_patroni(root: Path, version: str) -> None:
    libraries = root / "usr/lib/python3/dist-packages"
    install = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", libraries]
    subprocess.run([*install, f"patroni=={version}"], check=True)
    shutil.copy(shutil.which("busybox"), root / "usr/bin")
    subprocess.run(["chroot", root, "/usr/bin/python3", "-I", "-c", IMPORT_AS_PATRONI_DOES], check=True)
