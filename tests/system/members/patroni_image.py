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


def cluster_filesystem() -> Path:
    version = re.search(r"==([\d.]+)", DOCKERFILE.read_text())[1]
    base = root_filesystem(" ".join([PACKAGES, *(f"python3-{name}" for name in LIBRARIES.split())]))
    archive = base.with_stem(f"{base.stem}-patroni-{version}")
    if not archive.exists():
        with tempfile.TemporaryDirectory(dir=base.parent) as directory:
            libraries = "usr/lib/python3/dist-packages"
            install = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", libraries]
            subprocess.run([*install, f"patroni=={version}"], cwd=directory, check=True)
            draft = Path(shutil.copy(base, directory))
            subprocess.run(["tar", "--append", "--file", draft, f"./{libraries}/patroni"], cwd=directory, check=True)
            busybox = Path(shutil.which("busybox"))
            subprocess.run(
                ["tar", "-rf", draft, "--transform=s|^|./usr/bin/|", "busybox"], cwd=busybox.parent, check=True
            )
            draft.rename(archive)
    return archive
