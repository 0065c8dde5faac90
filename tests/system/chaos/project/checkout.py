"""The project's files and images."""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

from tests.system.daemon import REPOSITORY
from tests.system.debian_images import PACKAGES, SEARCH_PATH, SETTINGS, root_filesystem


def check_out(directory: Path) -> None:
    shutil.copytree(Path(__file__).with_name("files"), directory, dirs_exist_ok=True)
    shutil.copy(REPOSITORY / "examples" / "shop" / "app.py", directory / "code")
    (directory / "db_password").write_text("first\n")


def image_commands() -> list[str]:
    lines = [
        f"docker import {root_filesystem(f'{PACKAGES} redis-server')} debian",
        "docker create --name base debian true",
    ]
    for image in ("nginx:1.28", "python:3.13", "postgres:17", "redis:7"):
        changes = shlex.join(f"--change={setting}" for setting in (SEARCH_PATH, *SETTINGS.get(image, ())))
        lines.append(f"docker commit {changes} base {image}")
    return lines
