"""The supervisor of a generation, `python -m shoal.network.routes.supervisor DIRECTORY CGROUP LOG`.

It inherits the listeners, and keeps them open while it starts HAProxy again: the kernel queues new connections
meanwhile. It also reads HAProxy's output, from a non-blocking pipe. Both inherit a lock on a file with the id of their
process group. It imports almost nothing, as it runs for as long as there are routes.
"""

from __future__ import annotations

import _socket
import _thread
import fcntl
import os
import resource
import sys
import time

from shoal.lib.cgroups import move_to_own
from shoal.network.routes.request_log import NO_CLIENT, SAMPLES_FILE, LineLimiter, Sampler, unwrapped

# the first is the same for all processes; the second has the backends
CONFIGURATION_FILES = ("fixed.cfg", "backends.cfg")
LOCK_DESCRIPTOR = 9
# all that HAProxy sees of the file system
CHROOT_DIRECTORY = "empty"
# not an argument, so that `pkill -f haproxy` spares the supervisor
PROGRAM_VARIABLE = "SHOAL_HAPROXY"
LOG_FILE = "haproxy.log"
# in the directory above, on which the daemon hears of requests that wait
WAITING_SOCKET = "waiting.sock"
MAX_LOG_BYTES = 1 << 20
MAX_ACCESS_LOG_BYTES = 50 << 20
MAX_TROUBLE_LOG_BYTES = 10 << 20
MAX_SAMPLES_BYTES = 4 << 20
PIPE_BYTES = 1 << 20
# Waking up costs more than a line does, so lines about requests are left to gather in the pipe.
GATHERING_SECONDS = 0.025
# a process that ends sooner than this is likely to do so again
SHORT_LIFE_SECONDS = 1.0
# Our large buffers overflow the thread's own cache of memory. Without the shared one, each request would free them.
_FLAGS = ("-db", "-dMglobal")
_WAITING = b"waiting "
# what HAProxy says of each change, and of each request that waits
_ROUTINE = (b" CLI : ", b"Server ", b"has no server available", b"exceeds its limit", _WAITING)


def append(path: str, lines: list[bytes], limit_bytes: int) -> None:
    """Append to a log, and rotate it when it is full. A full disk loses the lines."""
    if not lines:
        return
    try:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab") as log:  # noqa: PTH123
            log.writelines(lines)
            if log.tell() > limit_bytes:
                os.replace(path, f"{path}.1")  # noqa: PTH105
    except OSError:
        return


def dispatch_output(output: int, access_log: str) -> None:
    """Send each line to the logs of requests, the error log or the daemon, until HAProxy exits."""
    daemon = _socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM | _socket.SOCK_NONBLOCK)
    rest, limiter, sampler, directory = b"", LineLimiter(), Sampler(), access_log.rpartition("/")[0]
    while chunk := os.read(output, PIPE_BYTES):
        complete, newline, rest = (rest + chunk).rpartition(b"\n")
        lines = [unwrapped(line + newline) for line in complete.split(newline)] if newline else []
        for line in {line for line in lines if line.startswith(_WAITING)}:
            try:
                daemon.sendto(line[len(_WAITING) : -1], f"../{WAITING_SOCKET}")
            except OSError:
                break  # no daemon listens; the request says so again in a second
        requests, samples = sampler.split([line for line in lines if line.startswith(b"{")], int(time.time()))
        append(f"../{SAMPLES_FILE}", samples, MAX_SAMPLES_BYTES)
        append(access_log, [line for line in requests if NO_CLIENT not in line], MAX_ACCESS_LOG_BYTES)
        for name, kept in limiter.admit(requests, time.monotonic()).items():
            append(f"{directory}/{name}", kept, MAX_TROUBLE_LOG_BYTES)
        others = [line for line in lines if line.startswith(b"[") and not any(each in line for each in _ROUTINE)]
        append(f"../{LOG_FILE}", others, MAX_LOG_BYTES)
        if samples and len(chunk) < PIPE_BYTES // 16:
            time.sleep(GATHERING_SECONDS)
    daemon.close()


def serve_passwords(directory: str) -> None:
    """Start a thread that answers each line `HASH HEX_PASSWORD` from `authentication.lua`."""
    root, listener = f"{directory}/{CHROOT_DIRECTORY}", _socket.socket(_socket.AF_UNIX)
    listener.bind(f"{root}/passwords.sock")
    listener.listen(128)
    # HAProxy has another user; the directory above keeps everybody else out
    for path, mode in ((root, 0o711), (f"{root}/passwords.sock", 0o666)):
        os.chmod(path, mode)  # noqa: PTH101

    def answer() -> None:
        while True:
            try:
                with open(listener._accept()[0], "r+b", buffering=0) as channel:  # type: ignore[attr-defined]  # noqa: PTH123
                    from shoal.network.routes.passwords import is_right

                    hashed, _, password = channel.readline(2000).partition(b" ")
                    channel.write(b"right\n" if is_right(bytes.fromhex(password.decode()), hashed) else b"wrong\n")
            except (OSError, ValueError, ImportError) as error:
                append(f"{directory}/../{LOG_FILE}", [f"no password was checked: {error}\n".encode()], MAX_LOG_BYTES)

    _thread.start_new_thread(answer, ())


def supervise(program: str, access_log: str) -> None:
    short_lives = 0
    while True:
        began = time.monotonic()
        output, written = os.pipe()
        fcntl.fcntl(output, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        os.set_blocking(written, False)
        actions = [(os.POSIX_SPAWN_DUP2, written, 1), (os.POSIX_SPAWN_DUP2, written, 2)]
        pid = os.posix_spawn(program, [program, *_FLAGS, "--", *CONFIGURATION_FILES], os.environ, file_actions=actions)  # noqa: TID251 (without setsid)
        os.close(written)
        dispatch_output(output, access_log)
        os.close(output)
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        append(f"../{LOG_FILE}", [b"HAProxy has ended with %d: starting it again\n" % status], MAX_LOG_BYTES)
        short_lives = short_lives + 1 if time.monotonic() - began < SHORT_LIFE_SECONDS else 0
        if short_lives > 3:
            time.sleep(SHORT_LIFE_SECONDS)


def main() -> None:
    directory, cgroup, access_log = sys.argv[1:]
    os.pwrite(LOCK_DESCRIPTOR, b"%d" % os.getpid(), 0)
    os.chdir(directory)
    if cgroup:
        move_to_own(cgroup)
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    serve_passwords(".")
    supervise(os.environ.pop(PROGRAM_VARIABLE), access_log)


if __name__ == "__main__":
    main()
