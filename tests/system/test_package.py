"""The Debian package: built from the wheels of the lock file, unpacked, and looked into. Nothing is installed."""

from __future__ import annotations

import re
import struct
import subprocess
from pathlib import Path

import pytest

# the build compiles the libraries for four versions of Python

ROOT = Path(__file__).resolve().parents[2]
NO_LIBRARIES = 3  # as packaging/build_package.py ends when the package index does not answer
PYTHONS = ("3.11", "3.12", "3.13", "3.14")
MACHINES = {"amd64": 62, "arm64": 183}  # of ELF files


def build(folder: Path, architecture: str) -> Path:
    done = subprocess.run(
        [ROOT / "scripts" / "package", "--architecture", architecture, folder],
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode == NO_LIBRARIES:
        pytest.skip("the libraries are not in ~/.cache/shoal-wheels, and the package index does not answer")
    assert done.returncode == 0, done.stderr
    return Path(done.stdout.strip())


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(tmp_path_factory.mktemp("package"), "amd64")


@pytest.fixture(scope="module")
def unpacked(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("unpacked")
    subprocess.run(["dpkg-deb", "--raw-extract", package, root], check=True)
    return root


def machines(home: Path) -> set[int]:
    """Return for which machines the compiled modules are."""
    return {struct.unpack_from("<H", path.read_bytes()[:20], 18)[0] for path in home.rglob("*.so")}


def test_every_python_finds_its_own_compiled_modules(unpacked: Path) -> None:
    home = unpacked / "usr/lib/shoal"
    assert machines(home) == {MACHINES["amd64"]}
    compiled = []
    for python in PYTHONS:
        folder = home / "lib" / f"python{python}" / "site-packages"
        names = sorted(str(path.relative_to(folder)) for path in folder.rglob("*.so"))
        tag = f".cpython-{python.replace('.', '')}-"
        assert names
        assert all(tag in name for name in names)
        # zstd is in Python itself from 3.14 on
        assert any(name.startswith("backports/zstd/") for name in names) is (python != "3.14")
        compiled.append([name.replace(tag, "") for name in names if not name.startswith("backports/zstd/")])
    assert all(names == compiled[0] for names in compiled)
    shared = [path.name for path in (home / "common").rglob("*.so")]
    assert "_rust.abi3.so" in shared
    assert all(name.endswith(".abi3.so") for name in shared)
    assert not list(home.rglob("hatchling*")), "what only building takes is left out"


def test_the_daemon_runs_on_what_is_in_the_package_alone(unpacked: Path) -> None:
    python = unpacked / "usr/lib/shoal/bin/python3"
    program = (
        "import shoal.daemon.node, shoal.cli.main, sys, aiohttp; print(shoal.__file__, aiohttp.__file__, *sys.path)"
    )
    done = subprocess.run([python, "-I", "-c", program], capture_output=True, text=True, check=True)
    own, library, *path = done.stdout.split()
    assert Path(own) == unpacked / "usr/lib/shoal/common/shoal/__init__.py"
    assert Path(library).is_relative_to(unpacked)
    assert not [place for place in path if "packages" in place and not place.startswith(str(unpacked))]


def test_a_python_without_libraries_is_told_what_to_do(unpacked: Path) -> None:
    launcher = (unpacked / "usr/bin/shoald").read_text()
    # an interpreter without the package's folders stands for one that is too new
    done = subprocess.run(["/usr/bin/python3", "-I", "-"], input=launcher, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert re.fullmatch(r"This package of Shoal runs on Python 3.11 to 3.14, .* install a newer package\n", done.stderr)


def test_the_system_finds_unit_completion_and_manual(unpacked: Path) -> None:
    unit = (unpacked / "usr/lib/systemd/system/shoald.service").read_text()
    assert re.search(r"(?m)^ExecStart=/usr/bin/shoald\b", unit)
    for name in (
        "bash-completion/completions/shoal", "zsh/vendor-completions/_shoal", "fish/vendor_completions.d/shoal.fish",
        "man/man1/shoal.1.gz", "man/man1/shoal-service-create.1.gz", "man/man8/shoald.8.gz", "doc/shoal/copyright",
    ):  # fmt: skip
        assert (unpacked / "usr/share" / name).stat().st_size, name


def test_the_scripts_of_the_package_are_shell(unpacked: Path) -> None:
    for name in ("preinst", "postinst", "prerm", "postrm"):
        script = unpacked / "DEBIAN" / name
        assert "@" not in script.read_text()
        subprocess.run(["sh", "-n", script], check=True)


def test_the_same_commit_gives_the_same_bytes(package: Path, tmp_path: Path) -> None:
    again = build(tmp_path, "amd64")
    assert again.name == package.name
    assert again.read_bytes() == package.read_bytes()


def test_a_package_for_another_machine(tmp_path: Path) -> None:
    root = tmp_path / "root"
    subprocess.run(["dpkg-deb", "--raw-extract", build(tmp_path, "arm64"), root], check=True)
    assert machines(root / "usr/lib/shoal") == {MACHINES["arm64"]}
    assert "Architecture: arm64" in (root / "DEBIAN/control").read_text()
