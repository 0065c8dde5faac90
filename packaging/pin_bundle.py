"""Writes the manifest of the bundle: `.venv/bin/python packaging/pin_bundle.py`. Needs micromamba.

Run it when requirements.lock changes, and before a release, so that hosts get the fixes of Python and OpenSSL.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import build_package
from packaging.utils import canonicalize_name

from shoal.cli.fleet.bundle import MANIFEST, PYTHON

CONDA_PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
# hosts have their own of some, and Shoal never loads the others
UNUSED = (
    "_openmp_mutex", "ca-certificates", "ld_impl", "libgomp", "libpython", "ncurses", "pip", "python_abi", "readline",
    "tk", "tzdata", "zstd",
)  # fmt: skip


def pin_python(architecture: str, scratch: Path) -> dict[str, str]:
    """Return the hashes of conda-forge's Python and its libraries, by address."""
    command = ["micromamba", "create", "--dry-run", "--json", "-y", "-p", str(scratch / "python")]
    command += ["--platform", CONDA_PLATFORMS[architecture], "--override-channels", "-c", "conda-forge"]
    environment = os.environ | {"CONDA_OVERRIDE_GLIBC": f"2.{max(build_package.GLIBC_MINORS)}"}
    solved = json.loads(subprocess.check_output([*command, f"python={PYTHON}"], env=environment))
    return {each["url"]: each["sha256"] for each in solved["actions"]["LINK"] if not each["name"].startswith(UNUSED)}


def pin_wheels(architecture: str, scratch: Path) -> dict[str, str]:
    """Return the hashes of the locked wheels that Shoal needs to run, by address."""
    lock_file = build_package.REPOSITORY / "requirements.lock"
    wheels = build_package.fetch_wheels(PYTHON, architecture, lock_file)
    needed = build_package.needed_to_run(wheels, build_package.build_own_wheel(scratch), PYTHON)
    # without this machine's own indexes, whose addresses are of no use to others
    environment = os.environ | {"PIP_CONFIG_FILE": os.devnull, "PIP_FIND_LINKS": ""}
    command = [sys.executable, "-m", "pip", "install", "--dry-run", "--report=-", f"--target={scratch}"]
    wanted = build_package.requirements_text(build_package.read_lock(lock_file.read_text(), PYTHON))
    command += build_package.pip_options(PYTHON, architecture)
    report = json.loads(subprocess.check_output(command, input=wanted, text=True, env=environment))
    files = (
        each["download_info"] for each in report["install"] if canonicalize_name(each["metadata"]["name"]) in needed
    )
    return {file["url"]: file["archive_info"]["hashes"]["sha256"] for file in files}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        pins = {each: pin_python(each, Path(folder)) | pin_wheels(each, Path(folder)) for each in CONDA_PLATFORMS}
    MANIFEST.write_text(json.dumps(pins, indent=1, sort_keys=True) + "\n")
