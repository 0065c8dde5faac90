"""Makes an ordinary user the root of their own labs. Blocking.

One process, the holder, keeps a user, a mount and a pid namespace with a private /run, for as long as the user has a
lab. Each `shoal lab` command enters them, and stays in the user's network.
`python -m shoal.lab.user_namespace COMMAND…` runs any command there.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import pwd
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import IO

import msgspec

from shoal.errors import ShoalError
from shoal.lab import kernel, processes
from shoal.lab.plan import Process, subordinate_range
from shoal.lab.state import list_labs, user_directory
from shoal.lib.rootless import ROOTLESS_VARIABLE
from shoal.lib.system_calls import setns

HOLDER_FILE = "holder.json"
END_SECONDS = 60.0
# settings that forbid user namespaces: the forbidding value, and one that allows them
RESTRICTIONS = {
    "kernel.apparmor_restrict_unprivileged_userns": ("1", "0"),
    "kernel.unprivileged_userns_clone": ("0", "1"),
    "user.max_user_namespaces": ("0", "15000"),
}
# waits for its ids, without which it would lose its capabilities in `exec`
_AWAIT_IDS = 'echo $$; read _ && exec unshare --mount --propagation slave --pid --kill-child --mount-proc sh -ec "$0"'
# In a desktop session, runc could make cgroups that nothing would remove. The waiting shell reaps all orphans.
_HOLD = """
mount -t tmpfs -o mode=755 tmpfs /run
mount -o remount,bind,ro /sys/fs/cgroup
echo ready
exec >/dev/null 2>&1
while :; do sleep infinity || :; done
"""


def become_root() -> None:
    """Return in a child process that is root in the holder's namespaces; the parent exits with its status.

    The caller must have no other threads.

    Raises:
        ShoalError: this machine doesn't allow it; the message has the remedy.
    """
    directory = user_directory()
    with _locked(directory):
        record = (directory / HOLDER_FILE).open("a+b", buffering=0)
        try:
            holder = _find_holder(record) or _start_holder(record)
        except ShoalError:
            _forget(directory)
            raise
        # tells other commands that the holder is in use
        fcntl.flock(record, fcntl.LOCK_SH)
    if child := os.fork():
        status = _wait_for(child)
        with record, _locked(directory), contextlib.suppress(BlockingIOError):
            fcntl.flock(record, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if not list_labs():
                processes.send(holder, signal.SIGKILL)
                processes.wait_for_end(holder, END_SECONDS)
                _forget(directory)
        os._exit(status)
    record.close()
    _enter(holder)
    os.environ[ROOTLESS_VARIABLE] = str(directory)
    # Debian keeps runc, nft and haproxy off the search path of ordinary users
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    # it is hidden by the private /run
    os.environ.pop("XDG_RUNTIME_DIR", None)


def _enter(holder: Process) -> None:
    here = Path.cwd()
    with contextlib.ExitStack() as stack:
        kinds = ("user", "mnt", "pid_for_children")
        try:
            for namespace in [stack.enter_context(Path(f"/proc/{holder.pid}/ns/{kind}").open()) for kind in kinds]:
                setns(namespace.fileno())
        except OSError as error:
            raise ShoalError(describe_refusal(str(error))) from None
    # after `su`, the user may be in a directory that they can't enter
    with contextlib.suppress(OSError):
        os.chdir(here)
    # only children are in the pid namespace
    if child := os.fork():
        os._exit(_wait_for(child))


def _wait_for(child: int) -> int:
    """Return a child's status as a shell would. The terminal sends its signals to the child as well."""
    for number in (signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, signal.SIG_IGN)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: os.kill(child, received))
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    return code if code >= 0 else 128 - code


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Create the user's directory, and be the only one who starts or ends the holder."""
    while True:
        directory.mkdir(mode=0o700, exist_ok=True)
        with contextlib.ExitStack() as stack:
            # whoever had the lock may have removed the directory
            try:
                # which checks its owner, now that it exists
                descriptor = os.open(user_directory(), os.O_RDONLY | os.O_NOFOLLOW)
                stack.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_EX)
                is_current = os.path.samestat(os.fstat(descriptor), directory.lstat())
            except FileNotFoundError:
                continue
            if is_current:
                yield
                return


def _forget(directory: Path) -> None:
    (directory / HOLDER_FILE).unlink(missing_ok=True)
    with contextlib.suppress(OSError):
        directory.rmdir()


def _find_holder(record: IO[bytes]) -> Process | None:
    record.seek(0)
    with contextlib.suppress(msgspec.DecodeError):
        holder = msgspec.json.decode(record.read(), type=Process)
        if processes.is_running(holder):
            return holder
    return None


def _start_holder(record: IO[bytes]) -> Process:
    command, pipe = ["setsid", "--fork", "unshare", "--user", "sh", "-c", _AWAIT_IDS, _HOLD], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, cwd="/") as started:
        assert started.stdout is not None, "it is a pipe"
        said = started.stdout.readline().strip()
        if said.isdecimal() and (holder := processes.identify(int(said))) is not None:
            record.truncate(0)
            record.write(msgspec.json.encode(holder))
            try:
                _map_ids(holder.pid)
            except OSError as error:
                raise ShoalError(describe_refusal(str(error))) from None
            print(file=started.stdin, flush=True)
            if (said := started.stdout.readline().strip()) == "ready":
                return holder
            processes.send(holder, signal.SIGKILL)
    raise ShoalError(describe_refusal(said))


def _map_ids(pid: int) -> None:
    """Make the user root, and their subordinate ids the other users and groups."""
    uid, gid = os.getuid(), os.getgid()
    names = [str(uid)]
    with contextlib.suppress(KeyError):
        names.append(pwd.getpwuid(uid).pw_name)
    users, groups = (subordinate_range(_read(Path(f"/etc/sub{kind}")), names) for kind in ("uid", "gid"))
    count = min(len(users), len(groups))
    if count and shutil.which("newuidmap"):
        for program, own, more in (("newuidmap", uid, users), ("newgidmap", gid, groups)):
            kernel.run(program, *map(str, (pid, 0, own, 1, 1, more.start, count)))
    else:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {uid} 1"), ("gid_map", f"0 {gid} 1")):
            Path(f"/proc/{pid}/{name}").write_text(text)


def _read(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError:
        return ""


def describe_refusal(reason: str, settings: Path = Path("/proc/sys")) -> str:
    """Say that there is no user namespace, and how to get one on this machine."""
    remedies = (
        f"allow them for all users until the next boot with `sudo sysctl {name}={allowing}`, or make the lab with sudo"
        for name, (forbidding, allowing) in RESTRICTIONS.items()
        if _read(settings / name.replace(".", "/")) == forbidding
    )
    remedy = next(remedies, "make the lab with sudo; a container must be started with --privileged")
    return f"a lab without root needs user namespaces, which this machine refuses ({reason}): {remedy}"


if __name__ == "__main__":
    try:
        become_root()
    except ShoalError as refusal:
        sys.exit(refusal.message)
    # Python ignores it, and the command would inherit that
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.execvp(sys.argv[1], sys.argv[1:])  # noqa: S606
