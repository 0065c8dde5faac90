"""Puts a lab's bad links into effect: the rules of the bridge, and the shaper while a link needs it. Blocking."""

from __future__ import annotations

import contextlib
import math
import os
import secrets
import signal
import socket
import sys
import time
from collections.abc import Iterator, Sequence

from shoal.errors import ShoalError
from shoal.lab import kernel, processes
from shoal.lab.links import shaped_pairs
from shoal.lab.node import python_environment
from shoal.lab.plan import LabState, Link, Process, hardware_address
from shoal.lab.shaper import BRIDGE_PORT, SHAPER_INTERFACE, control_path
from shoal.lab.state import StateFile
from shoal.model.base import replace

LINKS_TABLE = "bridge shoal_lab_links"
ANSWER_SECONDS = 60.0
# so that a busy machine adds little delay of its own
SHAPER_NICENESS = -10
# A bridge takes the lowest address of its ports, and has to keep the one that the nodes know.
_PORT_ADDRESS = "fe:ff:ff:ff:ff:ff"
_USUAL_AGEING_CENTISECONDS = 30_000


def apply_links(file: StateFile) -> None:
    """Make the links as the lab's state describes them; the caller holds the lock. Raises ShoalError."""
    state = file.read()
    pairs = shaped_pairs(state)
    remove_table = [f"table {LINKS_TABLE}", f"delete table {LINKS_TABLE}"]
    if not pairs:
        if state.shaper is not None:
            stop_shaper(state)
            _run_nft(state, remove_table)
            learning = f"link set {kernel.BRIDGE} type bridge ageing_time {_USUAL_AGEING_CENTISECONDS}"
            _run_script(state, ["ip", "-batch", "-"], [learning])
            file.write(replace(state, shaper=None))
        return
    _configure_shaper(file)
    rules = [f"add rule {LINKS_TABLE} divert {rule}" for rule in _diverting_rules(state)]
    chain = f"add chain {LINKS_TABLE} divert {{ type filter hook forward priority -200; }}"
    _run_nft(state, [*remove_table, f"table {LINKS_TABLE}", chain, *rules])


def _diverting_rules(state: LabState) -> Iterator[str]:
    """Yield rules for a bridge that offers each frame to all ports. Some kernels let only root rewrite a frame."""
    for sender, receiver in shaped_pairs(state):
        # ARP is left alone: between data centres, a nearby router answers it
        frames = f'iifname "{sender.name}" ether type ip ether daddr {hardware_address(state.address(receiver))}'
        yield f'{frames} oifname "{BRIDGE_PORT}" accept'
        yield f"{frames} drop"
    yield f'oifname "{BRIDGE_PORT}" drop'
    for node in state.nodes:
        yield f'ether daddr {hardware_address(state.address(node))} oifname != "{node.name}" drop'


def stop_shaper(state: LabState) -> None:
    """End the lab's shaper, if it has one."""
    if state.shaper is not None:
        processes.send(state.shaper, signal.SIGKILL)
        processes.wait_for_end(state.shaper, processes.KILL_SECONDS)


def blip(state: LabState, links: Sequence[Link], seconds: float) -> None:
    """Drop all IP packets of some links for a time, and wait. The kernel ends that even if this process is killed."""
    table = f"bridge shoal_lab_blip_{secrets.token_hex(4)}"
    elements = [
        f"add element {table} pairs "
        f"{{ {hardware_address(state.address(sender))} . {hardware_address(state.address(receiver))} }}"
        for sender, receiver in shaped_pairs(replace(state, links=tuple(links), cuts=()))
    ]
    script = [
        f"table {table}",
        f"add set {table} pairs {{ type ether_addr . ether_addr; timeout {math.ceil(seconds * 1000)}ms; }}",
        f"add chain {table} blip {{ type filter hook prerouting priority -300; }}",
        f"add rule {table} blip ether type ip ether saddr . ether daddr @pairs drop",
    ]
    _run_nft(state, [*script, *elements])
    try:
        time.sleep(seconds)
    finally:
        _run_nft(state, [f"delete table {table}"])


def _configure_shaper(file: StateFile) -> None:
    shaper = file.read().shaper
    if not processes.is_running(shaper):
        shaper = _start_shaper(file)
    processes.wait_until(lambda: _reload(file) or not processes.is_running(shaper), ANSWER_SECONDS)
    if not _reload(file):
        raise ShoalError(f"the process that shapes the links doesn't answer: see {file.directory}/shaper.log")


def _start_shaper(file: StateFile) -> Process:
    state = file.read()
    on_bridge = kernel.enter(state.name, kernel.BRIDGE_PART)
    kernel.run(*on_bridge, "ip", "link", "del", BRIDGE_PORT, check=False)
    port = [
        f"link add {BRIDGE_PORT} address {_PORT_ADDRESS} type veth peer name {SHAPER_INTERFACE}",
        f"link set {SHAPER_INTERFACE} arp off up",
        f"link set {BRIDGE_PORT} master {kernel.BRIDGE} up",
        # the frames that come back still have their senders' addresses
        f"link set {BRIDGE_PORT} type bridge_slave learning off",
        # a bridge that remembers no addresses offers each frame to all ports
        f"link set {kernel.BRIDGE} type bridge ageing_time 0",
    ]
    _run_script(state, ["ip", "-batch", "-"], port)
    command = [*on_bridge, sys.executable, "-m", "shoal.lab.shaper", state.name]
    shaper = processes.spawn(command, file.directory / "shaper.log", python_environment())
    file.write(replace(state, shaper=shaper))
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, shaper.pid, SHAPER_NICENESS)
    return shaper


def _reload(file: StateFile) -> bool:
    """Have the shaper read the lab's state, and return whether it did."""
    with socket.socket(socket.AF_UNIX) as control:
        control.settimeout(ANSWER_SECONDS)
        try:
            control.connect(str(control_path(file)))
            return bool(control.recv(1))
        except OSError:
            return False


def _run_nft(state: LabState, lines: Sequence[str]) -> None:
    _run_script(state, ["nft", "-f", "-"], lines)


def _run_script(state: LabState, command: Sequence[str], lines: Sequence[str]) -> None:
    kernel.run(*kernel.enter(state.name, kernel.BRIDGE_PART), *command, text="\n".join(lines) + "\n")
