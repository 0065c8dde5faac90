"""A program for hosts: loads firewall rules in a network namespace of its own, and tries a TCP connection there.

Arguments: the script that loads the rules, the source, the destination or nothing, and the port. The namespace has
links with the host's names, and the packet arrives on the link that the host's routes give. Nothing leaves it, and it
ends with the program. Prints `passed` or `stopped`, or fails with the reason why it can't tell.
"""

from __future__ import annotations

import ctypes
import json
import os
import socket
import subprocess
import sys

CONNECT_SECONDS = 3.0
_CLONE_NEWNET = 0x40000000
_SENDERS_LINK = "boot-probe"


def _run(*command: str, content: str = "") -> str:
    done = subprocess.run(command, input=content, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr.strip().partition("\n")[0] or f"{command[0]} fails")
    return done.stdout


def _call(function: str, *arguments: int) -> None:
    # after a failure, the next command would change the host's own network
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def _enter_new_namespace() -> int:
    _call("unshare", _CLONE_NEWNET)
    return os.open("/proc/self/ns/net", os.O_RDONLY)


def _connect_link(link: str, own: str, other: str) -> None:
    at_once = " nodad" if ":" in own else ""
    commands = [f"address add {own} dev {link}{at_once}", f"link set {link} up", f"route add {other} dev {link}"]
    _run("ip", "-batch", "-", content="\n".join(["link set lo up", *commands, ""]))


def _passes(loading: str, source: str, destination: str, port: int) -> bool:
    (route,) = json.loads(_run("ip", "-json", "route", "get", source))
    link, destination = route["dev"], destination or route.get("prefsrc", "")
    if link == "lo":
        sys.exit(f"{source} is the host's own address")
    # a rule with `iif` doesn't load without its link
    other_links = [name for _, name in socket.if_nameindex() if name not in ("lo", link)]
    family = socket.AF_INET6 if ":" in source else socket.AF_INET

    of_sender = _enter_new_namespace()
    _enter_new_namespace()
    commands = [f"link add name {link} type veth peer name {_SENDERS_LINK} netns /proc/{os.getpid()}/fd/{of_sender}"]
    present = [name for _, name in socket.if_nameindex()]
    for number, name in enumerate(each for each in other_links if each not in present):
        commands.append(f"link add name {name} type veth peer name {_SENDERS_LINK}{number}")
    _run("ip", "-batch", "-", content="\n".join([*commands, ""]))
    _connect_link(link, destination, source)
    _run("sh", "-ec", loading)
    with socket.create_server(("", port), family=family):
        _call("setns", of_sender, _CLONE_NEWNET)
        _connect_link(_SENDERS_LINK, source, destination)
        with socket.socket(family) as sender:
            sender.settimeout(CONNECT_SECONDS)
            return sender.connect_ex((destination, port)) == 0


def main() -> None:
    """Try what the arguments say."""
    loading, source, destination, port = sys.argv[1:]
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    try:
        sys.stdout.write("passed\n" if _passes(loading, source, destination, int(port)) else "stopped\n")
    except OSError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
