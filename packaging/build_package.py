"""Builds the Debian package: Shoal with the Python libraries it needs, for every Python from 3.11 to 3.14.

/usr/lib/shoal is a virtual environment whose interpreter is the distribution's own, so that it goes on after an upgrade
of the distribution: each `lib/python3.X/site-packages` holds the libraries compiled for that Python, and a `.pth` file
that leads to `common`, where everything else is. `scripts/package` calls this.
"""

from __future__ import annotations

import argparse
import gzip
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name, parse_wheel_filename

from shoal import __version__
from shoal.cli.fleet import bundle
from shoal.cli.install.installed_files import ERASE_DATA, PACKAGED, make_files

REPOSITORY = Path(__file__).resolve().parents[1]
DEBIAN = Path(__file__).with_name("debian")
# shared by all clones: only wheels with the hashes of the lock file are used
WHEELS = Path.home() / ".cache" / "shoal-wheels"
PYTHONS = ("3.11", "3.12", "3.13", "3.14")
# Debian's name of an architecture, and the name in wheels' file names
ARCHITECTURES = {"amd64": "x86_64", "arm64": "aarch64"}
# the oldest distribution, Debian 12, has glibc 2.36
GLIBC_MINORS = (28, 27, 26, 24, 17)
HOME = Path("/usr/lib/shoal")
EXIT_NO_LIBRARIES = 3
# sources of compiled modules, unused at run time
NEEDLESS_SUFFIXES = (".c", ".h", ".pxd", ".pyx")
_LOCKED = re.compile(r"(?m)^([A-Za-z0-9._-]+)==(\S+)(?: ; ([^\\\n]+))?((?:\s*\\\n\s+--hash=sha256:\w+)+)")


class Locked(NamedTuple):
    """A line of the lock file."""

    version: str
    hashes: frozenset[str]


def read_lock(text: str, python: str) -> dict[str, Locked]:
    """Return what a lock file pins for a Python, by name."""
    return {
        canonicalize_name(name): Locked(version, frozenset(re.findall(r"sha256:(\w+)", hashes)))
        for name, version, marker, hashes in _LOCKED.findall(text)
        if not marker or Marker(marker).evaluate(_environment_of(python))
    }


def _environment_of(python: str) -> dict[str, str]:
    return {"python_version": python, "python_full_version": f"{python}.0", "extra": ""}


def requirements_text(lock: Mapping[str, Locked]) -> str:
    """Return a lock file without markers: pip would judge them by the Python that runs it."""
    return "".join(
        f"{name}=={locked.version} {' '.join(f'--hash=sha256:{each}' for each in sorted(locked.hashes))}\n"
        for name, locked in lock.items()
    )


def find_wheels(folder: Path, lock: Mapping[str, Locked]) -> dict[str, Path]:
    """Return the wheels in a folder by name; only those whose hash is in the lock."""
    found = {}
    for path in sorted(folder.glob("*.whl")):
        name = parse_wheel_filename(path.name)[0]
        if name in lock and hashlib.sha256(path.read_bytes()).hexdigest() in lock[name].hashes:
            found[str(name)] = path
    return found


def pip_options(python: str, architecture: str) -> list[str]:
    """Return the options that make pip choose wheels for other hosts, by the lock file that is its input."""
    platforms = (*(f"manylinux_2_{minor}" for minor in GLIBC_MINORS), "manylinux2014")
    return [
        *("-q", "--disable-pip-version-check", "--no-deps", "--only-binary=:all:", f"--python-version={python}"),
        *(f"--platform={platform}_{ARCHITECTURES[architecture]}" for platform in platforms),
        *("--require-hashes", "-r", "/dev/stdin"),
    ]


def fetch_wheels(python: str, architecture: str, lock_file: Path) -> dict[str, Path]:
    """Return the wheels of the lock file for a Python, by name; those that are not in the cache are downloaded."""
    lock = read_lock(lock_file.read_text(), python)
    folder = WHEELS / architecture / python
    if set(find_wheels(folder, lock)) < set(lock):
        shutil.rmtree(folder, ignore_errors=True)
        command = [sys.executable, "-m", "pip", "download", *pip_options(python, architecture), "-d", str(folder)]
        done = subprocess.run(command, input=requirements_text(lock), capture_output=True, text=True, check=False)
        if done.returncode:
            sys.stderr.write(f"package: the libraries for Python {python} could not be downloaded:\n{done.stderr}")
            sys.exit(EXIT_NO_LIBRARIES)
    return find_wheels(folder, lock)


def needed_to_run(wheels: Mapping[str, Path], own_wheel: Path, python: str) -> set[str]:
    """Return the names of the wheels that Shoal's own leads to; the lock also has what only building takes."""
    needed: set[str] = set()
    waiting = [own_wheel]
    environment = _environment_of(python)
    while waiting:
        for requirement in _requirements(waiting.pop()):
            name = canonicalize_name(requirement.name)
            if name not in needed and (requirement.marker is None or requirement.marker.evaluate(environment)):
                needed.add(name)
                waiting.append(wheels[name])
    return needed


def _requirements(wheel: Path) -> Iterable[Requirement]:
    with zipfile.ZipFile(wheel) as archive:
        name = next(name for name in archive.namelist() if name.endswith(".dist-info/METADATA"))
        head = archive.read(name).decode().partition("\n\n")[0]
    return [Requirement(line.partition(":")[2]) for line in head.splitlines() if line.startswith("Requires-Dist:")]


def unpack(wheel: Path, folder: Path) -> None:
    """Unpack a wheel; what it says of itself (with its licence) stays."""
    with zipfile.ZipFile(wheel) as archive:
        for name in archive.namelist():
            if name.endswith(NEEDLESS_SUFFIXES) or ".data/scripts/" in name:
                continue
            assert ".data/" not in name, f"{wheel.name} wants to be installed by pip"
            archive.extract(name, folder)


def build_own_wheel(folder: Path) -> Path:
    """Return the wheel of this repository."""
    command = [sys.executable, "-m", "pip", "wheel", "-q", "--disable-pip-version-check", "--no-deps"]
    subprocess.run([*command, "--no-build-isolation", "-w", str(folder), str(REPOSITORY)], check=True)
    return next(folder.glob("shoal-*.whl"))


def lay_out_libraries(home: Path, architecture: str, scratch: Path) -> None:
    """Make the virtual environment: what all Pythons share once, the rest for each."""
    own = build_own_wheel(scratch)
    chosen = {}
    for python in PYTHONS:
        wheels = fetch_wheels(python, architecture, REPOSITORY / "requirements.lock")
        chosen[python] = [wheels[name] for name in sorted(needed_to_run(wheels, own, python))]
    # a wheel that fits all versions has the same name in each folder
    shared = set.intersection(*({path.name for path in paths} for paths in chosen.values()))
    unpack(own, home / "common")
    for path in chosen[PYTHONS[0]]:
        if path.name in shared:
            unpack(path, home / "common")
    for python, paths in chosen.items():
        folder = home / "lib" / f"python{python}" / "site-packages"
        folder.mkdir(parents=True)
        (folder / "common.pth").write_text("../../../common\n")
        for path in paths:
            if path.name not in shared:
                unpack(path, folder)
    (home / "pyvenv.cfg").write_text("home = /usr/bin\ninclude-system-site-packages = false\n")
    (home / "bin").mkdir()
    (home / "bin" / "python3").symlink_to("/usr/bin/python3")


def lay_out(root: Path, architecture: str, scratch: Path) -> None:
    """Write everything that the package holds below `root`."""
    lay_out_libraries(root / HOME.relative_to("/"), architecture, scratch)
    files = dict(make_files(PACKAGED, Path("/usr/bin/shoald")))
    launcher = (DEBIAN / "launcher").read_text()
    documents = Path("/usr/share/doc/shoal")
    files[documents / "copyright"] = (DEBIAN / "copyright").read_bytes()
    files[documents / "changelog.gz"] = gzip.compress((REPOSITORY / "CHANGELOG.md").read_bytes(), mtime=0)
    for program, module in (("shoal", "shoal.cli.start"), ("shoald", "shoal.daemon.main")):
        files[Path("/usr/bin") / program] = launcher.replace("MODULE", module).encode()
    for path, content in files.items():
        target = root / path.relative_to("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(content)
    for path in root.rglob("*"):
        if not path.is_symlink():
            path.chmod(0o755 if path.is_dir() or path.parent == root / "usr/bin" else 0o644)


def write_control(root: Path, version: str, architecture: str) -> None:
    """Write what dpkg reads: the description, the scripts, and a checksum of every file."""
    control = root / "DEBIAN"
    control.mkdir()
    files = sorted(path for path in (root / "usr").rglob("*") if path.is_file() and not path.is_symlink())
    kilobytes = sum(-(-path.stat().st_size // 1024) for path in files)
    fields = {"VERSION": version, "ARCHITECTURE": architecture, "INSTALLED_SIZE": str(kilobytes)}
    text = (DEBIAN / "control").read_text()
    for word, value in fields.items():
        text = text.replace(f"@{word}@", value)
    (control / "control").write_text(text)
    sums = (f"{hashlib.md5(path.read_bytes()).hexdigest()}  {path.relative_to(root)}\n" for path in files)  # noqa: S324
    (control / "md5sums").write_text("".join(sums))
    shutil.copy(DEBIAN / "triggers", control)
    for script in ("preinst", "postinst", "prerm", "postrm"):
        # dpkg runs postrm after it has deleted the package's files
        text = (DEBIAN / script).read_text().replace("@ERASE_DATA@", ERASE_DATA.read_text())
        (control / script).write_text(text)
        (control / script).chmod(0o755)


def describe_commit() -> tuple[str, int]:
    """Return the version's suffix and the time of the last commit; a release is a commit with the version's tag."""
    command = ["git", "-C", str(REPOSITORY), "log", "-1", "--format=%ct %cd %h", "--date=format-local:%Y%m%d.%H%M%S"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, env={**os.environ, "TZ": "UTC"})
    if done.returncode:
        return "", 0
    seconds, date, commit = done.stdout.split()
    tags = subprocess.run(
        ["git", "-C", str(REPOSITORY), "tag", "--points-at", "HEAD"], capture_output=True, text=True, check=False
    )
    return "" if f"v{__version__}" in tags.stdout.split() else f"+{date}.{commit}", int(seconds)


def build(folder: Path, architecture: str) -> Path:
    """Build the package in a folder and return its path; the same commit gives the same bytes."""
    suffix, seconds = describe_commit()
    # pip and dpkg-deb read it as well
    moment = os.environ.setdefault("SOURCE_DATE_EPOCH", str(seconds))
    version = __version__ + suffix
    folder.mkdir(parents=True, exist_ok=True)
    package = folder / f"shoal_{version}_{architecture}.deb"
    with tempfile.TemporaryDirectory(prefix="shoal-package-") as scratch:
        root = Path(scratch) / "root"
        root.mkdir(mode=0o755)
        lay_out(root, architecture, Path(scratch))
        write_control(root, version, architecture)
        for path in (root, *root.rglob("*")):
            os.utime(path, (int(moment), int(moment)), follow_symlinks=False)
        command = ["dpkg-deb", "--root-owner-group", "-Zzstd", "-z3", "--build", str(root), str(package)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return package


def build_bundle(folder: Path, architecture: str) -> Path:
    """Put the bundle that `shoal fleet` would send into a folder, and return its path."""
    chosen = next(each for each in bundle.own_bundles() if each.architecture == architecture)
    bundle.build(chosen)
    folder.mkdir(parents=True, exist_ok=True)
    return Path(shutil.copy(chosen.path, folder))


def main() -> None:
    """Read the command line, build, and print the package's path."""
    parser = argparse.ArgumentParser(prog="scripts/package", description="Build Shoal's Debian package.")
    parser.add_argument("--architecture", choices=ARCHITECTURES, help="of the machines it is for [this one's]")
    parser.add_argument("directory", nargs="?", type=Path, default=REPOSITORY / "dist", help="where to put it [dist]")
    parser.add_argument("--bundle", action="store_true", help="build the bundle for any distribution instead")
    given = parser.parse_args()
    if not given.bundle and shutil.which("dpkg-deb") is None:
        sys.exit("package: there is no dpkg-deb: install the package dpkg")
    own = next((debian for debian, machine in ARCHITECTURES.items() if machine == os.uname().machine), None)
    architecture = given.architecture or own
    if architecture is None:
        sys.exit(f"package: there is no package for {os.uname().machine}: choose an --architecture")
    make = build_bundle if given.bundle else build
    sys.stdout.write(f"{make(given.directory.absolute(), architecture)}\n")


if __name__ == "__main__":
    main()
