"""Upgrades the nodes of a swarm one by one, or undoes that. Nothing is drained: tasks outlive their daemon.

A host notes the version that it had: as `pending` during its upgrade, and as `previous` once it has returned.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import click

from shoal.cli.fleet.notes import remove_note, write_note
from shoal.cli.fleet.packages import install
from shoal.cli.fleet.remote import Remote, on_each, refuse
from shoal.cli.fleet.rolling import Rolling
from shoal.cli.fleet.slow_restarts import granted_time
from shoal.cli.fleet.survey import is_connected, survey
from shoal.core.fleet.forming import package_for
from shoal.core.fleet.hosts import Host, Package
from shoal.core.fleet.undoing import (
    NO_DAEMON,
    Levels,
    UndoPlan,
    notes_on_undoing,
    plan_undo,
    state_obstacles,
)
from shoal.core.fleet.upgrading import lasting_tasks, lost_tasks, membership_obstacles, plan_upgrade
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.files import write_atomically

# the passphrase is the input
BACK_UP = r"""
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
shoal swarm backup --passphrase-file /dev/stdin "$folder/backup" >&2
cat "$folder/backup"
"""


class Options(NamedTuple):
    backup: Path
    passphrase: str
    is_dry_run: bool
    return_seconds: float


def upgrade(remotes: Sequence[Remote], packages: Sequence[Package], options: Options) -> None:
    """Take a backup and upgrade every host. Raises ShoalError at the first failure."""
    hosts = on_each(survey, remotes)
    rolling = Rolling(remotes, hosts, options.return_seconds)
    plan = plan_upgrade(hosts, rolling.api.get("/nodes"), packages)
    refuse(plan.obstacles)
    due = [host for host in hosts if host.name in plan.hosts]
    if not options.is_dry_run:
        for host in hosts:
            if host not in due and host.earlier is not None and host.earlier.is_pending:
                _note_return(rolling.remotes[host.name], host.earlier.version, host.earlier.level)
    if not due:
        click.echo("Every node has this version already.")
        return
    chosen = {host.name: package for host in due if (package := package_for(host, packages))}
    levels = {host.name: _levels(rolling.remotes[host.name]).known for host in due}
    for host in due:
        rolling.remotes[host.name].say(f"from {host.package_version} to {Path(chosen[host.name].path).name}")
    click.echo(f"Upgrading in this order: {', '.join(plan.hosts)}")
    click.echo("\n".join(notes_on_undoing(due, packages)))
    if options.is_dry_run:
        return
    _back_up(rolling.managers[0], options.backup, options.passphrase)

    def upgrade_host(host: Host) -> None:
        remote = rolling.remotes[host.name]
        rolling.wait_for_safe_moment(host)
        write_note(remote, "pending", f"{host.package_version} {levels[host.name]}")
        _change_version(rolling, host, chosen[host.name])
        _note_return(remote, host.package_version, levels[host.name])

    rolling.in_turn(due, upgrade_host, "upgrade", "upgraded")
    click.echo("Every node is upgraded.")


def undo(remotes: Sequence[Remote], packages: Sequence[Package], options: Options) -> None:
    """Return every host to the version before the last upgrade. Raises ShoalError at the first failure."""
    by_name = {remote.name: remote for remote in remotes}
    hosts = on_each(partial(survey, needs_daemon=False), remotes)
    plan = plan_undo(hosts, packages)
    due = [host for host in hosts if host.name in plan.packages]

    def check_state() -> None:
        of_managers = {host.name: _levels(by_name[host.name]) for host in hosts if host.membership.is_manager}
        if obstacle := next(state_obstacles(hosts, of_managers, plan.level), ""):
            raise ShoalError(f"The upgrade can't be undone: {obstacle}")

    refuse(plan.obstacles)
    if due:
        check_state()
    for host in due:
        by_name[host.name].say(f"from {host.package_version} back to {plan.packages[host.name].version}")
    stranded = [host for host in due if host.membership == NO_DAEMON or not is_connected(by_name[host.name])]
    if stranded and options.is_dry_run:
        return
    if stranded:
        hosts = _rescue(by_name, stranded, plan, options.return_seconds)
    rolling = Rolling(remotes, hosts, options.return_seconds)
    refuse(list(membership_obstacles(hosts, rolling.api.get("/nodes"))))
    if options.is_dry_run:
        return

    def undo_host(host: Host) -> None:
        package = plan.packages[host.name]
        rolling.wait_for_safe_moment(host)
        # somebody may have used a new feature meanwhile
        check_state()
        _change_version(rolling, host, package)
        _note_return(by_name[host.name], package.version, plan.level)

    if working := [host for host in due if host not in stranded]:
        _back_up(rolling.managers[0], options.backup, options.passphrase)
        rolling.in_turn(working, undo_host, "undoing", "undone")
    click.echo("Every node has the earlier version" + (" again." if due else " already."))


def _rescue(by_name: Mapping[str, Remote], stranded: Sequence[Host], plan: UndoPlan, seconds: float) -> list[Host]:
    """Begin with the hosts on which the new version doesn't work, as nothing can be lost there. Return all hosts."""
    for host in stranded:
        package = plan.packages[host.name]
        install(by_name[host.name], package, seconds)
        _note_return(by_name[host.name], package.version, plan.level)
    remotes = list(by_name.values())
    rolling = Rolling(remotes, on_each(survey, remotes), seconds)
    on_each(rolling.wait_for_return, stranded)
    return on_each(survey, remotes)


def _levels(remote: Remote) -> Levels:
    found = remote.shoal.get("/shoal/swarm/levels")
    return Levels(known=found["Known"], stored=found["Stored"])


def _note_return(remote: Remote, earlier_version: str, its_level: int) -> None:
    write_note(remote, "previous", f"{earlier_version} {its_level}")
    remove_note(remote, "pending")


def _back_up(manager: Remote, path: Path, passphrase: str) -> None:
    key_path = path.with_name(f"{path.name}.passphrase")
    if taken := next((each for each in (path, key_path) if each.exists()), None):
        raise InvalidArgument(f"--backup: {taken} exists: name another file")
    secret = passphrase or secrets.token_urlsafe(24)
    content = manager.run("sh", "-ec", BACK_UP, content=f"{secret}\n".encode())
    try:
        if not passphrase:
            write_atomically(key_path, f"{secret}\n".encode(), 0o600)
        write_atomically(path, content, 0o600)
    except OSError as error:
        raise InvalidArgument(f"--backup {path}: {error.strerror}") from error
    click.echo(f"The swarm's state is in {path}" + ("." if passphrase else f", its passphrase in {key_path}."))


def _change_version(rolling: Rolling, host: Host, package: Package) -> None:
    remote, node_id = rolling.remotes[host.name], host.membership.node_id
    on_node = {"filters": {"node": [node_id]}}
    before = lasting_tasks(rolling.api.get("/tasks", on_node))
    with granted_time(rolling, node_id):
        install(remote, package, rolling.return_seconds)
        rolling.wait_for_return(host)
    if (version := survey(remote).package_version) != package.version:
        raise ShoalError(f"{host.name}: has version {version}, although {package.path} was installed")
    if lost := lost_tasks(before, rolling.api.get("/tasks", on_node)):
        raise ShoalError(f"{host.name}: these tasks no longer run: {', '.join(lost)}; see shoal node ps")
    remote.say(f"ready, with the same {len(before)} tasks")
