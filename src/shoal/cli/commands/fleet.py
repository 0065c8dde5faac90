"""`shoal fleet`: creates, upgrades and reboots a swarm on hosts that are reached by SSH."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click

from shoal.cli.commands.swarm import first_line
from shoal.cli.daemon_address import chosen_host
from shoal.cli.fleet import rebooting, standby, upgrading
from shoal.cli.fleet.forming import Forming, examine, show_plan, write_context
from shoal.cli.fleet.packages import find_packages
from shoal.cli.fleet.remote import HOSTS_VARIABLE, connected, on_each, refuse
from shoal.cli.fleet.replacing import replace_node
from shoal.cli.fleet.rolling import RETURN_SECONDS
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.client.connection import Client
from shoal.client.dialing import split_hosts
from shoal.core.fleet.forming import Wish
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.values import parse_positive_duration
from shoal.lib.units import SECOND_NS

_HERE = "shoal.cli.commands.fleet"

fleet = LazyGroup(
    "fleet",
    lazy={
        "reboot": (f"{_HERE}:reboot", "Reboot the hosts one at a time"),
        "replace": (f"{_HERE}:replace", "Put a new host in the place of a dead node"),
        "up": (f"{_HERE}:up", "Install Shoal on hosts and make them a swarm"),
        "upgrade": (f"{_HERE}:upgrade", "Upgrade every node without restarting a task"),
    },
    help="Create and upgrade a swarm over SSH",
    context_settings={"help_option_names": ["--help"]},
)

PACKAGE = flag(
    "--package",
    "file",
    "Debian package or bundle to install (default: a package in ./dist, else this Shoal)",
    many=True,
)
_DRY_RUN = flag("--dry-run", text="Check the hosts and show the plan, changing nothing")
_FIREWALL = flag("--firewall", text="Open the swarm's ports only to the nodes (default: if an earlier run has)")
_TIMEOUT = flag(
    "--timeout",
    "duration",
    "How long to wait for each step of a host's return",
    parse=lambda text: parse_positive_duration(text) / SECOND_NS,
    default="15m",
)


def named_hosts(given: Sequence[str]) -> Sequence[str]:
    """Return the hosts of the command line, or else of the environment. Raises InvalidArgument if there are none."""
    if hosts := given or os.environ.get(HOSTS_VARIABLE, "").split():
        return hosts
    raise InvalidArgument(f"name every node as [user@]host[:port], or list them in {HOSTS_VARIABLE}")


def _context_name(text: str) -> str:
    if text == "default" or not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_.+-]+", text):
        raise ValueError('use two or more letters, digits and _.+-, but not "default"')
    return text


@command("up", "[OPTIONS]", "Install Shoal on hosts and make them a swarm; repeat it to complete or enlarge one")
@flag("--context", "string", "Name of the context for the docker command", parse=_context_name, default="shoal")
@_DRY_RUN
@flag("--encrypt-networks", text="Encrypt all traffic between nodes (default: if they talk over public addresses)")
@_FIREWALL
@flag("--manager", "host", "Host that manages the swarm and runs tasks: [user@]host[:port]", many=True)
@PACKAGE
@flag("--standby", text="Keep a copy of all data on a second host (default: in a new swarm of several hosts)")
@flag("--worker", "host", "Host that only runs tasks: [user@]host[:port]", many=True)
def up(manager: tuple[str, ...], worker: tuple[str, ...], **given: Any) -> None:
    """Check, plan, install, form the swarm, examine it, and write a context."""
    if not manager:
        raise InvalidArgument("--manager: name at least one host, such as --manager root@203.0.113.1")
    packages = find_packages(given["package"])
    with connected([*manager, *worker]) as remotes:
        managers = tuple(remote.name for remote in remotes[: len(manager)])
        wish = Wish(
            managers=managers, packages=packages, encrypts=given["encrypt_networks"], keeps_firewalls=given["firewall"]
        )
        forming = Forming(remotes, wish)
        plan = forming.plan()
        show_plan(plan)
        has_standby_copies = not plan.obstacles and standby.announce(plan, given["standby"])
        if not (plan.obstacles or given["dry_run"]):
            plan = forming.prepare(plan)
        # also beside obstacles, so that one visit to the provider's firewall is enough
        forming.warn_of_web_ports()
        refuse(plan.obstacles)
        if given["dry_run"]:
            return
        first = forming.form(plan, standby.FOUNDING if has_standby_copies else None)
        if has_standby_copies:
            standby.settle(first)
        forming.settle_firewalls(first)
        problems = sum(on_each(examine, remotes))
        write_context(given["context"] or "shoal", first, [host.name for host in plan.hosts if host.role == "manager"])
    forming.fail_for_firewalls()
    if problems:
        raise ShoalError("The swarm is formed, but shoal doctor finds the problems above.")


@command("upgrade", "[OPTIONS] [HOST...]", "Take a backup and upgrade node by node, the leader last")
@flag("--backup", "file", "Where the swarm's state is saved first", default="./shoal-TIME.backup")
@_DRY_RUN
@PACKAGE
@flag("--passphrase-file", "file", "File whose first line encrypts the backup (default: a new one beside it)")
@_TIMEOUT
@flag("--undo", text="Return to the version before the last upgrade, if it can still read the swarm's state")
@click.argument("hosts", nargs=-1)
def upgrade(hosts: tuple[str, ...], **given: Any) -> None:
    """Upgrade the hosts, or undo that."""
    packages = () if given["undo"] and not given["package"] else find_packages(given["package"])
    passphrase = first_line(given["passphrase_file"], "--passphrase-file")
    backup = Path(given["backup"] or time.strftime("shoal-%Y%m%d-%H%M%S.backup"))
    options = upgrading.Options(backup, passphrase, bool(given["dry_run"]), given["timeout"] or RETURN_SECONDS)
    change = upgrading.undo if given["undo"] else upgrading.upgrade
    with connected(named_hosts(hosts)) as remotes:
        change(remotes, packages, options)


@command("reboot", "[OPTIONS] [HOST...]", "Reboot the hosts one at a time; repeat it to continue after a failure")
@_DRY_RUN
@flag("--if-required", text="Only the hosts that need a reboot after an update")
@_TIMEOUT
@click.argument("hosts", nargs=-1)
def reboot(hosts: tuple[str, ...], timeout: float | None, if_required: bool | None, dry_run: bool | None) -> None:
    """Reboot the hosts."""
    with connected(named_hosts(hosts)) as remotes:
        rebooting.reboot(remotes, timeout or RETURN_SECONDS, if_required=bool(if_required), is_dry_run=bool(dry_run))


def _manager_that_is_up() -> str:
    """Return a manager of SHOAL_HOST as ssh takes it. Raises ShoalError."""
    hosts = split_hosts(chosen_host(click.get_current_context().find_root().params))
    if not all(host.startswith("ssh://") for host in hosts):
        raise InvalidArgument("--manager: name a manager that is up, or set SHOAL_HOST=ssh://user@host")
    with closing(Client(",".join(hosts))) as client:
        if len(hosts) > 1:
            client.get("/_ping")
        return urlsplit(client.host).netloc


@command("replace", "[OPTIONS] NODE HOST", "Put a new host in the place of a dead node, with its role and labels")
@flag("--encrypt-networks", text="With =false, accept public addresses in a swarm that doesn't encrypt")
@_FIREWALL
@flag("--force", text="Give up data that only the dead node has")
@flag("--manager", "host", "A manager that is up (default: the ssh:// address in SHOAL_HOST)")
@PACKAGE
@click.argument("node")
@click.argument("host")
def replace(node: str, host: str, manager: str | None, **given: Any) -> None:
    """Replace a node."""
    manager = manager or _manager_that_is_up()
    packages = find_packages(given["package"])
    with connected([manager, host]) as (first, new):
        replace_node(
            first,
            node,
            new,
            packages,
            encrypts=given["encrypt_networks"],
            force=bool(given["force"]),
            keeps_firewalls=given["firewall"],
        )
