"""The README's blocks, and the Python packages that they install, for machines without a way out."""

import re
import subprocess
import sys
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[1]


def blocks() -> list[tuple[str, str]]:
    """Return the language and the text of each block."""
    return re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", (REPOSITORY / "README.md").read_text())


def lab_block() -> str:
    return next(text for _, text in blocks() if "shoal lab up" in text)


def download_wheels(folder: Path, *wanted: str) -> None:
    command = [sys.executable, "-m", "pip", "download", "-q", "--no-deps", "--only-binary=:all:", "-d", folder]
    subprocess.run([*command, *wanted], cwd=REPOSITORY, check=True)
