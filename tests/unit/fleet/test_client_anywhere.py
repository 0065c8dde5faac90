"""The command is a client on macOS, too: it imports nothing that only Linux has."""

from __future__ import annotations

import subprocess
import sys

import pytest

from shoal.cli.fleet.remote import Remote
from shoal.core.fleet.hosts import parse_target

# Takes from Python what macOS lacks, and then imports every command.
AS_ON_MACOS = """
import ctypes, fcntl, os, pkgutil, select, signal, socket, sys, time, importlib
# they would look for the parts of Python that only macOS has
import click, urllib.request, uuid, zoneinfo

LINUX_ONLY = {
    os: "O_PATH O_TMPFILE O_NOATIME CLONE_ MFD_ EFD_ XATTR_ SCHED_ P_PIDFD pidfd_ memfd_ eventfd "
    "setns unshare sched_ splice pipe2 fdatasync getxattr setxattr listxattr removexattr posix_fa copy_file_range",
    socket: "AF_NETLINK AF_PACKET NETLINK_ SO_PEERCRED SO_MARK SO_PASSCRED SOCK_CLOEXEC SOCK_NONBLOCK TCP_KEEPIDLE "
    "TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK",
    select: "epoll EPOLL", signal: "SIGRTMIN SIGRTMAX SIGPWR SIGSTKFLT SIGPOLL pidfd_", time: "CLOCK_BOOTTIME",
    fcntl: "F_SETPIPE_SZ F_GETPIPE_SZ F_ADD_SEALS F_SEAL_",
}
for module, beginnings in LINUX_ONLY.items():
    for name in [name for name in vars(module) if name.startswith(tuple(beginnings.split()))]:
        delattr(module, name)
sys.platform = "darwin"
del ctypes.CDLL
for name in ("uvloop", "spwd", "shoal.network.kernel", "shoal.engine.keeper", "shoal.engine.files", "shoal.lab"):
    sys.modules[name] = None

from shoal.cli.main import main, shoal

def visit(group):
    for name in group.list_commands(None):
        found = None if name in ("lab", "install", "uninstall") else group.get_command(None, name)
        if isinstance(found, click.Group):
            visit(found)

visit(shoal)
# saved_state runs restic where the command runs, on a host that is being restored
for found in pkgutil.walk_packages(sys.modules["shoal.cli"].__path__, "shoal.cli."):
    if not any(part in found.name for part in (".lab", ".install", "__main__", ".saved_state")):
        importlib.import_module(found.name)
main(sys.argv[1:])
"""


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("--help", "Swarm Commands"),
        ("-H unix:///nowhere service ls", "Cannot connect"),
        ("-H unix:///nowhere doctor", "Cannot connect"),
        ("lab up", "needs Linux"),
        ("install", "needs Linux"),
    ],
)
def test_commands_load_without_linux(words: str, text: str) -> None:
    command = [sys.executable, "-c", AS_ON_MACOS, *words.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "Traceback" not in done.stderr, done.stderr
    assert text in done.stdout + done.stderr


def test_the_remote_shell_takes_words_as_they_are() -> None:
    remote, words = Remote(parse_target("me@a"), "/none"), ["a b", "$(echo x)", "'; \"", "*"]
    *_, host, line = remote.command_line("printf", r"%s\n", *words)
    assert host == "a"
    assert subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=True).stdout.splitlines() == words
    remote.needs_sudo = True
    assert remote.command_line("id", "-u")[-1] == "sudo -n id -u"
