"""An ordinary user, who exists only in a mount namespace of their own. All their processes end with it."""

from __future__ import annotations

import contextlib
import os
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from shoal.lab.plan import DEFAULT_NAME
from tests.suite.admission import admitted
from tests.suite.evidence import watched
from tests.system.daemon import REPOSITORY, write_shoal_program

COMMAND_SECONDS = 1800
SUBORDINATE_IDS = 65536
DEFAULT_LAB_NODES = 5


class User:
    def __init__(self, uid: int, home: Path, first_pid: int) -> None:
        self.uid, self.home = uid, home
        self._enter = ["nsenter", f"--target={first_pid}", "--mount", "--pid", "--net"]

    def run(self, script: str, *, fails: bool = False, sudo: bool = False) -> str:
        """Run a script that has to succeed, or with `fails` to fail; return all that it says."""
        path = f"{self.home}/.local/bin:{self.home}/bin:/usr/local/bin:/usr/bin:/bin"
        command = [*self._enter, "env", "-i", f"--chdir={self.home}", f"HOME={self.home}", "LANG=C.UTF-8"]
        if sudo:
            command += [f"PATH={path}:/usr/sbin", f"SUDO_UID={self.uid}"]
        else:
            command += [f"PATH={path}", "setpriv", f"--reuid={self.uid}", f"--regid={self.uid}", "--clear-groups"]
        done = subprocess.run(
            [*command, "bash", "-ec", f"exec 2>&1 </dev/null\n{script}"],
            stdout=subprocess.PIPE, text=True, timeout=COMMAND_SECONDS, check=False,
        )  # fmt: skip
        assert (done.returncode != 0) is fails, f"{script}\n{done.stdout[-6000:]}"
        return done.stdout


def _reveal(paths: list[Path]) -> Iterator[str]:
    """Yield commands after which everybody reaches these directories, and nothing else in a private one above."""
    private = {path: [each for each in path.parents if not each.stat().st_mode & 1] for path in paths}
    hidden = [shlex.quote(str(path)) for path in paths if private[path]]
    for number, path in enumerate(hidden):
        yield f"mkdir /run/{number}; mount --rbind {path} /run/{number}"
    for top in {above[-1] for above in private.values() if above}:
        yield f"mount -t tmpfs -o mode=755 tmpfs {shlex.quote(str(top))}"
    for number, path in enumerate(hidden):
        yield f"mkdir -p {path}; mount --move /run/{number} {path}"


@contextlib.contextmanager
def ordinary_user(*, has_ids: bool = True, netns: str = "", hosts: str = "") -> Iterator[User]:
    """`has_ids`: in /etc/subuid. `netns`: by default one with only loopback. `hosts`: more lines of /etc/hosts."""
    uid = 40000 + secrets.randbelow(20000)
    with contextlib.ExitStack() as stack:
        stack.enter_context(admitted(DEFAULT_LAB_NODES))
        labs = Path(f"/var/tmp/shoal-labs-{uid}")
        stack.callback(shutil.rmtree, labs, ignore_errors=True)
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-user-", dir="/var/tmp")))
        os.chown(home, uid, uid)
        (home / "bin").mkdir()
        write_shoal_program(home / "bin")
        shutil.copy(shutil.which("docker"), home / "bin")
        ids = f"me:{uid * SUBORDINATE_IDS // 2}:{SUBORDINATE_IDS}" if has_ids else ""
        files = {"subuid": ids, "subgid": ids, "hosts": f"127.0.0.1 localhost\n{hosts}"}
        files["passwd"] = Path("/etc/passwd").read_text() + f"me:x:{uid}:{uid}::{home}:/bin/bash"
        boot = ["ip link set lo up", "mount -t tmpfs -o mode=755 tmpfs /run"]
        for name, text in files.items():
            boot.append(f"echo {shlex.quote(text)} >/run/{name}; mount --bind /run/{name} /etc/{name}")
        boot += [
            *_reveal([REPOSITORY / "src", Path(sys.prefix), Path(sys.base_prefix)]),
            "echo; exec tini -- sleep infinity",
        ]
        network = ["nsenter", f"--net=/run/netns/{netns}"] if netns else ["unshare", "--net"]
        command = [*network, "unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", "\n".join(boot)]
        outer = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        assert outer.stdout.readline(), "the user's namespaces could not be made"
        first_pid = int(Path(f"/proc/{outer.pid}/task/{outer.pid}/children").read_text())
        stack.callback(os.kill, first_pid, signal.SIGKILL)
        stack.enter_context(watched(labs / f"shoal-lab-{DEFAULT_NAME}"))
        yield User(uid, home, first_pid)
