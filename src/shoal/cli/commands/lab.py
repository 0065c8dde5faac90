"""`shoal lab`: a swarm of several nodes on this machine, and faults to inject."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import sys
import time
from collections.abc import Callable, Sequence
from functools import wraps
from pathlib import Path
from typing import Any

import click

from shoal.cli.daemon_address import LAB_VARIABLE
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.screen import terminal_width
from shoal.errors import InvalidArgument, ShoalError
from shoal.lab import relay, sickness
from shoal.lab.disk import CONDITIONS, DEFAULT_DELAY_SECONDS
from shoal.lab.disk_server import SLOW
from shoal.lab.lab import Lab, take_down
from shoal.lab.links import PROTOCOLS, describe_link
from shoal.lab.plan import DEFAULT_NAME, Direction, LinkQuality, check_name
from shoal.lab.state import DEFAULT_SCRATCH, was_made_with_sudo
from shoal.lab.user_namespace import become_root
from shoal.language.tables import table_text
from shoal.language.values import parse_bytes, parse_positive_duration, parse_uint
from shoal.lib.host_privileges import missing_privileges
from shoal.lib.rootless import IDS_REMEDY, id_count, is_rootless
from shoal.lib.units import SECOND_NS

_HERE = "shoal.cli.commands.lab"
HEADS = ("NODE", "ROLE", "ADDRESS", "DAEMON", "SWARM", "STATUS", "MANAGER STATUS", "NETWORK")
MAX_SECONDS = 3600
MIN_MEMORY_BYTES, MAX_MEMORY_BYTES = 6 << 20, 1 << 50
MIN_MTU, MAX_MTU = 68, 1500
RATE_UNITS = {"k": 1e3, "m": 1e6, "g": 1e9}

lab = LazyGroup(
    "lab",
    lazy={
        "add-manager": (f"{_HERE}:add_manager", "Add a manager"),
        "add-worker": (f"{_HERE}:add_worker", "Add a worker"),
        "disk": (f"{_HERE}:disk", "Make a node's disk slow, stalled, read-only or healthy"),
        "down": (f"{_HERE}:down", "Take the lab away, with all its data"),
        "env": (f"{_HERE}:env", "Print shell commands that point docker at a node, for eval"),
        "exec": (f"{_HERE}:execute", "Run a command on a node"),
        "freeze": (f"{_HERE}:freeze", "Stop a node's shoald where it is (SIGSTOP)"),
        "heal": (f"{_HERE}:heal", "Let nodes hear each other again"),
        "kill": (f"{_HERE}:kill", "Cut the power of a node, or kill its shoald only"),
        "link": (f"{_HERE}:link", "Make the link between nodes slow or lossy, or list such links"),
        "logs": (f"{_HERE}:logs", "Show the log of a node's shoald"),
        "memory": (f"{_HERE}:memory", "Limit the memory that a node's containers share"),
        "partition": (f"{_HERE}:partition", "Cut a node's network off from the others"),
        "pause": (f"{_HERE}:pause", "Pause a whole node for some seconds, like a virtual machine"),
        "reboot": (f"{_HERE}:reboot", "Shut a node down as systemd would, and start it again"),
        "remove": (f"{_HERE}:remove", "Remove a node from the swarm and the lab"),
        "start": (f"{_HERE}:start", "Start a node, or its shoald"),
        "status": (f"{_HERE}:status", "Show the nodes and their state"),
        "stop": (f"{_HERE}:stop", "Stop a node's shoald gracefully (SIGTERM)"),
        "thaw": (f"{_HERE}:thaw", "Resume a frozen shoald (SIGCONT)"),
        "up": (f"{_HERE}:up", "Create a lab, or complete and enlarge an existing one"),
    },
    aliases={"ls": "status", "rm": "remove"},
    help="Run a swarm of several nodes on this machine, each with its own network namespace, host name and shoald",
    context_settings={"help_option_names": ["--help"]},
)


def _lab_command(
    name: str, usage: str, text: str, *, flags_end_at_argument: bool = False
) -> Callable[[Callable[..., None]], click.Command]:
    """Return a decorator for this group's commands: they run as root, real or not, and take `--name`."""

    def make(function: Callable[..., None]) -> click.Command:
        @wraps(function)
        def checked(name: str | None, **given: Any) -> None:
            name = check_name(name or os.environ.get(LAB_VARIABLE) or DEFAULT_NAME)
            if not was_made_with_sudo(name):
                _get_privileges()
            elif function.__name__ not in ("env", "status"):
                raise ShoalError(f'lab "{name}" was made with sudo: {_with_sudo(name)}')
            function(name, **given)

        named = flag("--name", "string", f"Name of the lab (or set {LAB_VARIABLE})", default=f'"{DEFAULT_NAME}"')
        return command(name, usage, text, flags_end_at_argument=flags_end_at_argument)(named(checked))

    return make


def _get_privileges() -> None:
    if os.geteuid() != 0:
        become_root()
    if reason := missing_privileges():
        raise ShoalError(f"shoal lab can't run: {reason}")
    if "SUDO_UID" in os.environ:
        # that user has to reach the sockets
        os.umask(0o022)


def _with_sudo(name: str) -> str:
    """Return this command line for sudo, which keeps neither the search path nor the lab's name."""
    named = [] if name == DEFAULT_NAME else [f"{LAB_VARIABLE}={name}"]
    return shlex.join(["sudo", *named, *sys.argv])


_NODE = click.argument("node", metavar="NODE")


@_lab_command("up", "[OPTIONS]", "Create a lab, or complete and enlarge an existing one")
@flag("--managers", "uint", "Number of managers (default 3, or as many as an existing lab has)", parse=parse_uint)
@flag("--workers", "uint", "Number of workers (default 2, or as many as an existing lab has)", parse=parse_uint)
@flag("--scratch", "directory", "Directory for the lab's data", parse=Path, default=f"{DEFAULT_SCRATCH}/shoal-lab-NAME")
@flag("--disks", text="Give each node a disk of its own, for `lab disk` and `lab kill --unflushed`")
@flag("--private-folder", "directory", "Give each node a folder of its own at this path", parse=Path, many=True)
def up(
    name: str,
    managers: int | None,
    workers: int | None,
    scratch: Path | None,
    disks: bool | None,
    private_folder: Sequence[Path],
) -> None:
    """Create a lab and show it."""
    begun = time.monotonic()
    made = Lab.up(
        managers=managers,
        workers=workers,
        name=name,
        scratch=scratch,
        has_disks=bool(disks),
        private_folders=private_folder,
    )
    relay.start(name)
    seconds = time.monotonic() - begun
    if is_rootless() and id_count() == 1:
        click.echo(f"Note: containers have no user but root. For nginx or PostgreSQL, {IDS_REMEDY}.", err=True)
    _print_status(made)
    first = made.nodes[0].name
    option = "" if name == DEFAULT_NAME else f" --name {name}"
    click.echo(
        f'\nLab "{name}" is up after {seconds:.1f} s. Point docker at it: eval "$(shoal lab env{option} {first})"'
    )


@_lab_command("status", "[OPTIONS]", "Show the nodes and their state")
def status(name: str) -> None:
    """Show a lab's state."""
    _print_status(Lab(name))


def _print_status(of: Lab) -> None:
    nodes = of.status()
    heads = [*HEADS, "DISK"] if any(row.disk for row in nodes) else list(HEADS)
    rows = [
        [row.name, row.role, row.address, row.daemon, row.swarm, row.status, row.manager, row.network, row.disk]
        for row in nodes
    ]
    click.echo(table_text([heads, *(row[: len(heads)] for row in rows)], terminal_width()), nl=False)
    if of.links:
        click.echo("\n" + _links_table(of), nl=False)
    if offered := [published.describe(port) for published, port in relay.offers(of.name)]:
        click.echo("\n" + table_text([["NAME", "IN THE LAB", "ON THIS MACHINE"], *offered], terminal_width()), nl=False)


@_lab_command("env", "[OPTIONS] NODE", "Print shell commands that point docker at a node, for eval")
@flag("--unset", text="Print commands that undo it")
@click.argument("node", metavar="NODE", required=False)
def env(name: str, node: str | None, unset: bool | None) -> None:
    """Print commands for a POSIX shell."""
    if unset:
        click.echo(f"unset DOCKER_HOST {LAB_VARIABLE}")
        click.echo('if [ -n "${SHOAL_LAB_PS1+set}" ]; then PS1=$SHOAL_LAB_PS1; unset SHOAL_LAB_PS1; fi')
        return
    if node is None:
        raise InvalidArgument("NODE is missing: shoal lab env m1 (or --unset)")
    chosen = Lab(name).node(node)
    click.echo(f"export DOCKER_HOST={shlex.quote(chosen.host)}")
    click.echo(f"export {LAB_VARIABLE}={shlex.quote(name)}")
    # these take precedence, and may lead to a real swarm
    click.echo("unset SHOAL_HOST DOCKER_CONTEXT")
    click.echo(f'if [ -n "${{PS1-}}" ]; then : "${{SHOAL_LAB_PS1=$PS1}}"; PS1="({node}) $SHOAL_LAB_PS1"; fi')


@_lab_command("kill", "[OPTIONS] NODE", "Cut a node's power: everything on it stops, its disk stays")
@flag("--daemon", text="Only kill shoald (SIGKILL); its containers keep running")
@flag("--unflushed", text="Also lose the writes that weren't flushed; the node needs a disk of its own")
@_NODE
def kill(name: str, node: str, daemon: bool | None, unflushed: bool | None) -> None:
    """Kill a node or its daemon."""
    if daemon and unflushed:
        raise InvalidArgument("--unflushed: only a power cut loses writes: omit --daemon")
    chosen = Lab(name).node(node)
    if daemon:
        chosen.kill_daemon()
    else:
        chosen.kill(loses_unflushed=bool(unflushed))
    click.echo(node)


@_lab_command("stop", "[OPTIONS] NODE", "Stop a node's shoald gracefully (SIGTERM); containers keep running")
@_NODE
def stop(name: str, node: str) -> None:
    """Stop a daemon."""
    Lab(name).node(node).stop()
    click.echo(node)


@_lab_command("start", "[OPTIONS] NODE", "Start a node after a power cut, or a stopped shoald")
@_NODE
def start(name: str, node: str) -> None:
    """Start a node."""
    Lab(name).node(node).start()
    click.echo(node)


@_lab_command("reboot", "[OPTIONS] NODE", "Shut a node down as systemd would, and start it with a new monotonic clock")
@_NODE
def reboot(name: str, node: str) -> None:
    """Reboot a node."""
    Lab(name).node(node).reboot()
    click.echo(node)


@_lab_command(
    "freeze", "[OPTIONS] NODE", "Freeze a node's shoald (SIGSTOP): connections stay open, but nothing answers"
)
@_NODE
def freeze(name: str, node: str) -> None:
    """Freeze a daemon."""
    Lab(name).node(node).freeze()
    click.echo(node)


@_lab_command("thaw", "[OPTIONS] NODE", "Resume a frozen shoald (SIGCONT)")
@_NODE
def thaw(name: str, node: str) -> None:
    """Resume a daemon."""
    Lab(name).node(node).thaw()
    click.echo(node)


def _parse_seconds(field: str, text: str) -> float:
    with contextlib.suppress(ValueError, InvalidArgument):
        seconds = parse_positive_duration(f"{text}s" if text[-1:].isdecimal() else text) / SECOND_NS
        if 0 < seconds <= MAX_SECONDS:
            return seconds
    raise InvalidArgument(f'{field} "{text}": use a time above 0 and up to an hour, such as 6, 2.5 or 500ms')


@_lab_command("pause", "[OPTIONS] NODE SECONDS", "Pause a node like a virtual machine: nothing on it runs or answers")
@_NODE
@click.argument("seconds", metavar="SECONDS")
def pause(name: str, node: str, seconds: str) -> None:
    """Pause a node, and return when it runs again."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        # the node must go on if this command doesn't
        signal.signal(number, signal.default_int_handler)
    sickness.pause(Lab(name).node(node), _parse_seconds("SECONDS", seconds))
    click.echo(node)


@_lab_command("disk", f"[OPTIONS] NODE {'|'.join(CONDITIONS)}", "Make a node's disk fail, or repair it")
@flag("--delay", "duration", "How long a slow disk takes for each flush", default=f"{DEFAULT_DELAY_SECONDS:g}s")
@_NODE
@click.argument("condition", metavar="CONDITION")
def disk(name: str, node: str, condition: str, delay: str | None) -> None:
    """Change the condition of a disk."""
    if condition not in CONDITIONS:
        raise InvalidArgument(f'CONDITION "{condition}": use one of {", ".join(CONDITIONS)}')
    if delay is not None and condition != SLOW:
        raise InvalidArgument(f"--delay: only a slow disk has one: omit it, or use `shoal lab disk {node} slow`")
    chosen = Lab(name).node(node)
    had_disk = chosen.disk.exists
    sickness.set_disk(chosen, condition, DEFAULT_DELAY_SECONDS if delay is None else _parse_seconds("--delay", delay))
    if not had_disk:
        click.echo(
            f"Note: {node} was restarted to get a disk of its own. `shoal lab up --disks` avoids that.", err=True
        )
    click.echo(node)


def _parse_memory(text: str) -> int | None:
    if text == "unlimited":
        return None
    with contextlib.suppress(ValueError, InvalidArgument):
        if MIN_MEMORY_BYTES <= (size_bytes := parse_bytes(text)) <= MAX_MEMORY_BYTES:
            return size_bytes
    raise InvalidArgument(f'SIZE "{text}": use a size of at least 6M, such as 300M, or "unlimited"')


@_lab_command("memory", "[OPTIONS] NODE SIZE|unlimited", "Limit the memory that a node's containers share")
@_NODE
@click.argument("size", metavar="SIZE")
def memory(name: str, node: str, size: str) -> None:
    """Limit a node's memory."""
    sickness.limit_memory(Lab(name).node(node), _parse_memory(size))
    click.echo(node)


def _parse_direction(text: str) -> Direction:
    if text == "in":
        return "in"
    if text == "out":
        return "out"
    raise ValueError('use "in" (the node receives nothing) or "out" (nothing it sends arrives)')


@_lab_command("partition", "[OPTIONS] NODE", "Drop a node's network traffic with the others; its link stays up")
@flag("--one-way", "string", 'Only drop traffic "in" to the node or "out" of it', parse=_parse_direction)
@flag("--from", "node", "Only cut off from this node (default: all)", many=True)
@_NODE
def partition(name: str, node: str, one_way: Direction | None, **given: Any) -> None:
    """Cut a node off from others."""
    Lab(name).partition(node, one_way=one_way, others=given["from"])
    click.echo(node)


def _parse_link_seconds(text: str) -> float:
    with contextlib.suppress(ValueError, InvalidArgument):
        if (seconds := parse_positive_duration(text) / SECOND_NS) <= MAX_SECONDS:
            return seconds
    raise ValueError("use a time of up to an hour with its unit, such as 50ms or 2s")


def _parse_percent(text: str) -> float:
    with contextlib.suppress(ValueError):
        if 0 <= (percent := float(text.removesuffix("%"))) <= 100:
            return percent
    raise ValueError("use a percentage from 0 to 100")


def _parse_protocol(text: str) -> str:
    if text not in PROTOCOLS:
        raise ValueError(f"use one of {', '.join(PROTOCOLS)}")
    return text


def _parse_rate(text: str) -> float:
    match = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)([kmg])bit(?:/s)?", text.lower())
    if match is None or not float(match[1]):
        raise ValueError("use a rate above 0 with its unit, such as 500kbit or 10mbit")
    return float(match[1]) * RATE_UNITS[match[2]]


def _parse_mtu(text: str) -> int:
    if not text.isdecimal() or not MIN_MTU <= int(text) <= MAX_MTU:
        raise ValueError(f"use a number of bytes from {MIN_MTU} to {MAX_MTU}")
    return int(text)


def _link_quality(flags: dict[str, Any]) -> LinkQuality:
    for dependent, needed in (("jitter", "delay"), ("only", "loss"), ("queue", "rate")):
        if dependent in flags and needed not in flags:
            raise InvalidArgument(f"--{dependent} has no effect alone: add --{needed}")
    fields = {
        "delay": "delay_seconds",
        "jitter": "jitter_seconds",
        "loss": "loss_percent",
        "only": "lost_protocol",
        "rate": "bits_per_second",
        "queue": "queue_seconds",
        "mtu": "mtu",
    }
    return LinkQuality(**{fields[name]: value for name, value in flags.items()})


def _links_table(of: Lab) -> str:
    return table_text([["FROM", "TO", "LINK"], *map(describe_link, of.links)], terminal_width())


@_lab_command("link", "[OPTIONS] [NODE|all NODE|all]", "Make the link between nodes slow or lossy, or list such links")
@flag("--delay", "duration", "Delay in each direction, such as 50ms", parse=_parse_link_seconds)
@flag("--jitter", "duration", "Vary the delay by up to this much", parse=_parse_link_seconds)
@flag("--loss", "percent", "Share of the packets to drop in each direction", parse=_parse_percent)
@flag("--only", "protocol", 'Limit the loss to "tcp", "udp" or "icmp"', parse=_parse_protocol)
@flag("--rate", "rate", "Bandwidth in each direction, such as 10mbit", parse=_parse_rate)
@flag("--queue", "duration", "How long packets may wait for that bandwidth (default 100ms)", parse=_parse_link_seconds)
@flag("--mtu", "bytes", "Drop larger packets without an ICMP error", parse=_parse_mtu)
@flag("--one-way", text="Only change the direction from the first node to the second")
@flag("--blip", "seconds", "Drop everything for this long, then return")
@flag("--clear", text="Make the link perfect again")
@click.argument("nodes", metavar="NODE", nargs=-1)
def link(
    name: str, nodes: tuple[str, ...], one_way: bool | None, blip: str | None, clear: bool | None, **given: Any
) -> None:
    """Change a link, and list the changed ones."""
    settings = {flag_name: value for flag_name, value in given.items() if value is not None}
    action_count = sum((bool(settings), blip is not None, bool(clear)))
    chosen = Lab(name)
    if nodes or action_count:
        if len(nodes) != 2:
            raise InvalidArgument('NODE: name two nodes, or "all": shoal lab link m1 all --delay 50ms')
        if action_count != 1:
            raise InvalidArgument("use exactly one of --blip, --clear, or settings such as --delay and --loss")
        if blip is not None:
            chosen.blip(*nodes, _parse_seconds("--blip", blip), is_one_way=bool(one_way))
            return
        chosen.link(*nodes, _link_quality(settings), is_one_way=bool(one_way))
    click.echo(_links_table(chosen), nl=False)


@_lab_command("heal", "[OPTIONS] [NODE]", "Undo the partitions and bad links of a node, or all")
@click.argument("node", metavar="NODE", required=False)
def heal(name: str, node: str | None) -> None:
    """Undo partitions and bad links."""
    Lab(name).heal(node)


@_lab_command(
    "exec",
    "[OPTIONS] NODE [--] COMMAND [ARG...]",
    "Run a command on a node: in its network, with its host name and its DOCKER_HOST",
    flags_end_at_argument=True,
)
@_NODE
@click.argument("words", metavar="COMMAND", nargs=-1, required=True, type=click.UNPROCESSED)
def execute(name: str, node: str, words: tuple[str, ...]) -> None:
    """Run a command on a node in place of this process."""
    chosen = Lab(name).node(node)
    given = words[1:] if words[0] == "--" else words
    if not given:
        raise InvalidArgument("COMMAND is missing: shoal lab exec w1 -- docker ps")
    line = chosen.command_line(*given)
    os.execvpe(line[0], line, chosen.command_environment())  # noqa: S606


@_lab_command("logs", "[OPTIONS] NODE", "Show the log of a node's shoald")
@flag("--follow", text="Follow the log output", short="-f")
@flag("--tail", "uint", "Number of lines to show from the end", short="-n", parse=parse_uint)
@_NODE
def logs(name: str, node: str, follow: bool | None, tail: int | None) -> None:
    """Show a log."""
    path = Lab(name).node(node).log_path
    if not path.exists():
        raise ShoalError(f"{node} has logged nothing yet")
    lines = f"-n{tail}" if tail is not None else "-n+1"
    os.execvp("tail", ["tail", lines, *(["-F"] if follow else []), "--", str(path)])  # noqa: S606


@_lab_command("add-worker", "[OPTIONS]", "Add a worker; prints its name")
def add_worker(name: str) -> None:
    """Add a worker."""
    click.echo(Lab(name).add_worker().name)


@_lab_command("add-manager", "[OPTIONS]", "Add a manager; prints its name")
def add_manager(name: str) -> None:
    """Add a manager."""
    click.echo(Lab(name).add_manager().name)


@_lab_command(
    "remove",
    "[OPTIONS] NODE",
    "Remove a node and its data; a manager is demoted first",
)
@_NODE
def remove(name: str, node: str) -> None:
    """Remove a node."""
    Lab(name).remove(node)
    click.echo(node)


@_lab_command(
    "down", "[OPTIONS]", "Remove the lab: its processes, mounts, namespaces and data, even after a failed `up`"
)
def down(name: str) -> None:
    """Remove a lab."""
    click.echo(f'Removed lab "{name}".' if take_down(name) else f'There is no lab "{name}".')
