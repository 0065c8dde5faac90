"""Runs `shoal` as on a user's machine, whose ssh knows only the hosts of a test."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

COMMAND_SECONDS = 3600
# any other name leads nowhere
DEFAULTS = """
Host nowhere
ProxyCommand false
Host *
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel ERROR
BatchMode yes
IdentitiesOnly yes
User root
"""


class Laptop:
    """`hosts`: their part of ssh's configuration. `shares_kernel`: whether they are namespaces of this machine."""

    def __init__(self, directory: Path, hosts: str, *, shares_kernel: bool = False) -> None:
        self._shares_kernel = shares_kernel
        self._command = [sys.executable, "-m", "shoal.cli.start"]
        self.directory = directory / "laptop"
        self.directory.mkdir()
        (self.directory / "config").write_text(hosts + DEFAULTS)
        ssh = self.directory / "ssh"
        ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {self.directory}/config "$@"\n')
        ssh.chmod(0o755)
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("DOCKER_", "SHOAL_"))}
        self.environment = inherited | {
            "PATH": f"{self.directory}:{os.environ['PATH']}",
            "DOCKER_CONFIG": str(self.directory / "docker"),
        }

    def leave_linux(self) -> None:
        """From now on, run the command as far as possible as on Windows."""
        self._command = [sys.executable, "-P", str(Path(__file__).parents[2] / "without_linux.py")]

    def move_to(self, netns: str, configuration: str) -> None:
        """From now on, run the command in a network namespace, with another configuration of ssh."""
        self._command = ["nsenter", f"--net=/run/netns/{netns}", *self._command]
        (self.directory / "config").write_text(configuration + DEFAULTS)

    def install_with_pipx(self, source: str) -> None:
        """From now on, run a command that knows nothing of this checkout."""
        self.environment.pop("PYTHONPATH", None)
        places = {"PIPX_HOME": str(self.directory / "pipx"), "PIPX_BIN_DIR": str(self.directory)}
        subprocess.run(["pipx", "install", source], env=self.environment | places, check=True)
        self._command = [str(self.directory / "shoal")]

    def start(self, *words: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [*self._command, *words],
            env=self.environment,
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def shoal(self, *words: str, fails: bool = False) -> str:
        """Run a command that has to succeed, or with `fails` to fail; return all that it says."""
        with self.start(*words) as process:
            try:
                said = process.communicate(timeout=COMMAND_SECONDS)[0]
            finally:
                process.kill()
        print(f"$ shoal {' '.join(words)}\n{said}", flush=True)
        assert (process.returncode != 0 and not self._sees_other_tests(said)) is fails, said
        assert "Traceback" not in said
        return said

    def _sees_other_tests(self, said: str) -> bool:
        """Whether `doctor` objects only to the cgroups and mounts of daemons that other tests have stopped."""
        checks = set(re.findall(r": problem: ([^:]+):", said))
        return self._shares_kernel and checks == {"leftovers"} and "the problems above" in said
