"""Reboots hosts one by one. Nothing is drained: a daemon hands its traffic over when its host shuts down."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import click
import msgspec

from shoal.cli.fleet.notes import read_line, read_note, remove_note, write_note
from shoal.cli.fleet.remote import Remote, on_each, refuse
from shoal.cli.fleet.rolling import Rolling
from shoal.cli.fleet.survey import survey
from shoal.client.connection import Client
from shoal.client.waiting import wait_for
from shoal.core.fleet.hosts import NOTES, Host
from shoal.core.fleet.rebooting import RebootNote, host_troubles, pauses, reboot_obstacles, swarm_troubles
from shoal.core.fleet.upgrading import leader_last
from shoal.errors import ShoalError
from shoal.lib.json_types import Json
from shoal.model.status.checks import Check

NOTE = "reboot"
BOOT_ID = "/proc/sys/kernel/random/boot_id"
# `ufw limit` blocks whoever connects six times in half a minute
LOGIN_PAUSE_SECONDS = 7.0
_REFUSED = "systemctl reboot failed:"


def reboot(remotes: Sequence[Remote], return_seconds: float, *, if_required: bool, is_dry_run: bool) -> None:
    """Reboot the hosts, or those that an interrupted run has left. Raises ShoalError at the first failure."""
    hosts = on_each(survey, remotes)
    rolling = Rolling(remotes, hosts, return_seconds)
    notes = {remote.name: note for remote in remotes if (note := _read_note(remote)) is not None}
    if notes:
        click.echo(f"Continuing an earlier run, which has left {', '.join(notes)}.")
    due = []
    for host, remote in zip(hosts, remotes, strict=True):
        note = notes.get(host.name)
        if note is not None and note.boot_id != read_line(remote, BOOT_ID):
            if not is_dry_run:
                _wait_until_serving(rolling, host, note)
        elif note is not None or (_needs_reboot(remote) if if_required else not notes):
            due.append(host)
    if not due:
        click.echo("No host is left to reboot." if notes else "No host needs a reboot.")
        return
    nodes = rolling.api.get("/nodes")
    refuse(list(reboot_obstacles(due, nodes)))
    _show_plan(rolling, leader_last(due, nodes))
    if is_dry_run:
        return
    troubles = _swarm_troubles(rolling.api)

    def begin(host: Host) -> None:
        remote = rolling.remotes[host.name]
        known = (*troubles, *host_troubles(_checks(remote)))
        notes[host.name] = RebootNote(boot_id=read_line(remote, BOOT_ID), known_troubles=known)
        write_note(remote, NOTE, msgspec.json.encode(notes[host.name]).decode())

    on_each(begin, due)
    rolling.in_turn(due, lambda host: _reboot_host(rolling, host, notes[host.name]), "reboot", "rebooted")
    click.echo(f"Rebooted {', '.join(host.name for host in due)}.")


def _read_note(remote: Remote) -> RebootNote | None:
    try:
        return msgspec.json.decode(line, type=RebootNote) if (line := read_note(remote, NOTE)) else None
    except msgspec.MsgspecError:
        raise ShoalError(f"{remote.name}: {NOTES}/{NOTE} is damaged: delete it") from None


def _checks(remote: Remote) -> list[Json]:
    return list(remote.shoal.get("/shoal/doctor")["Findings"])


def _needs_reboot(remote: Remote) -> bool:
    return any(each["Check"] == Check.REBOOT for each in _checks(remote))


def _swarm_troubles(api: Client) -> dict[str, str]:
    alerts = api.get("/shoal/status")["Alerts"]
    return swarm_troubles(api.get("/services", {"status": True}), api.get("/shoal/members"), alerts)


def _show_plan(rolling: Rolling, ordered: Sequence[Host]) -> None:
    click.echo(f"Rebooting in this order: {', '.join(host.name for host in ordered)}")
    failures = rolling.api.get("/shoal/host-failures")
    for host in ordered:
        for text in list(pauses(host, failures)) or ["nothing pauses"]:
            rolling.remotes[host.name].say(text)


def _reboot_host(rolling: Rolling, host: Host, note: RebootNote) -> None:
    remote, said = rolling.remotes[host.name], ""
    rolling.wait_for_safe_moment(host, reboots=True)
    remote.say("rebooting")
    # the connection may end before the answer
    with suppress(ShoalError):
        said = remote.script('said=$(systemctl reboot 2>&1) || [ $? -gt 128 ] || echo "$1 $said"', _REFUSED)
    if _REFUSED in said:
        raise ShoalError(f"{host.name}: {said.strip()}")

    def has_booted() -> bool:
        try:
            return read_line(remote, BOOT_ID) != note.boot_id
        except ShoalError:
            return False
        finally:
            # a login that outlives its host hangs for minutes
            remote.close()

    remote.close()
    wait_for(has_booted, f"{host.name} to boot", rolling.return_seconds, pause_seconds=LOGIN_PAUSE_SECONDS)
    _wait_until_serving(rolling, host, note)


def _wait_until_serving(rolling: Rolling, host: Host, note: RebootNote) -> None:
    remote = rolling.remotes[host.name]

    def new(troubles: dict[str, str]) -> str:
        return "; ".join(dict.fromkeys(text for key, text in troubles.items() if key not in note.known_troubles))

    def find_reason() -> str:
        return new(_swarm_troubles(rolling.api)) or new(host_troubles(_checks(remote)))

    rolling.wait_for_return(host)
    remote.wait_while(find_reason, "the services", rolling.return_seconds)
    remove_note(remote, NOTE)
    remote.say("serves again")
