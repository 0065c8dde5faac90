"""Runs `shoal` on a Python without the parts that macOS or Windows lacks. `--import-all` first loads every command."""

import ctypes
import importlib
import os
import pkgutil
import select
import signal
import socket
import sys
import time
import types

# the beginnings of names
LACKING = {
    ctypes: "CDLL",
    os: "O_PATH O_TMPFILE O_NO O_CLOEXEC O_DIRECTORY CLONE_ MFD_ EFD_ XATTR_ SCHED_ P_PIDFD pidfd_ memfd_ eventfd "
    "setns unshare sched_ splice pipe2 fdatasync getxattr setxattr listxattr removexattr posix_ copy_file_range "
    "getuid geteuid getgid uname chown fchown fchmod fork killpg setsid sysconf statvfs mkfifo mknod pread pwrite",
    socket: "AF_UNIX AF_NETLINK AF_PACKET NETLINK_ SO_PEERCRED SO_MARK SO_PASSCRED SOCK_CLOEXEC SOCK_NONBLOCK "
    "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK MSG_DONTWAIT",
    select: "epoll EPOLL poll POLL",
    signal: "SIGRT SIGPWR SIGSTKFLT SIGPOLL SIGHUP SIGKILL SIGPIPE SIGWINCH SIGQUIT SIGUSR SIGALRM alarm pidfd_",
    time: "CLOCK_ clock_gettime tzset",
}
ABSENT = ("fcntl", "termios", "tty", "pwd", "grp", "resource", "uvloop", "shoal.lab")
# they have their own code for other systems, which would need the real thing
PORTABLE = ("aiohttp.web", "click", "requests", "structlog", "tarfile", "uuid", "webbrowser", "zoneinfo")
# saved_state runs restic where the command runs, on a host that is being restored
NEED_LINUX = ("lab", "install", "__main__", "saved_state")


def main() -> None:
    for name in PORTABLE:
        importlib.import_module(name)
    # copies, so that only what is imported from now on misses anything
    for module, beginnings in LACKING.items():
        copy = sys.modules[module.__name__] = types.ModuleType(module.__name__)
        lacking = tuple(beginnings.split())
        vars(copy).update({name: value for name, value in vars(module).items() if not name.startswith(lacking)})
    sys.modules.update(dict.fromkeys(ABSENT))
    # it would look for ssh.exe
    sys.modules["shutil"].sys = types.SimpleNamespace(**vars(sys))
    sys.platform = "win32"

    from shoal import cli
    from shoal.cli import start

    if sys.argv[1] == "--import-all":
        del sys.argv[1]
        for found in pkgutil.walk_packages(cli.__path__, "shoal.cli."):
            if set(found.name.split(".")).isdisjoint(NEED_LINUX):
                importlib.import_module(found.name)
    start.main()


if __name__ == "__main__":
    main()
