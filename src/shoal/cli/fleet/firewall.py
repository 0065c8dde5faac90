"""Keeps the firewalls of all nodes right for one set of hosts, without ever locking the user out."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Sequence
from typing import NamedTuple

import click
import msgspec

from shoal.cli.fleet.firewall_trials import try_firewall
from shoal.cli.fleet.notes import write_note
from shoal.cli.fleet.remote import HOSTS_VARIABLE, Remote, connected, on_each, refuse
from shoal.cli.fleet.survey import survey
from shoal.core.fleet.firewall import (
    Rules,
    change_script,
    firewall_note,
    firewall_obstacles,
    is_left_outdated,
    keeping_script,
    rules_for,
    stored_rules,
    undoing_script,
)
from shoal.core.fleet.firewall_trials import Verdict
from shoal.core.fleet.hosts import Host, Ports
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

# a person may have to type a passphrase for the new login
UNDO_SECONDS = 120
# Whoever takes this file away first decides: the new login keeps the change, and anybody else undoes it.
_UNDO = "/run/shoal-firewall-undo"
_UNDO_NOW = f'for file in {_UNDO}.$1; do mv "$file" {_UNDO} 2>/dev/null && sh {_UNDO} || true; done'
# Scripts are input, since they grow with the hosts. A change that cuts this connection must still start the timer.
_CHANGE = f"""script=$(cat); trap '' HUP PIPE; status=0
said=$(sh -ec "$script" 2>&1) || status=$?
setsid sh -c 'sleep $2; {_UNDO_NOW}' sh "$@" </dev/null >/dev/null 2>&1 &
echo "$said" >&2; exit $status"""


class ApiAccess(NamedTuple):
    """The swarm's port for tokens, or 0, and the hosts that are to be managers."""

    port: int
    managers: Collection[str]


def keep_firewalls(named: Sequence[Remote], nodes: Sequence[Json], ports: Ports, api: ApiAccess, *, mends: bool) -> int:
    """Have each of these hosts and nodes admit the others, try that, and return the number of problems.

    Raises ShoalError.

    `mends`: also set the rules that a host should have already.
    """
    with contextlib.ExitStack() as stack:
        hosts = dict(zip(named, on_each(survey, named), strict=True))
        logins = {name: login for host in hosts.values() for name, login in stored_rules(host).logins.items()}
        for node in nodes:
            if all(host.membership.node_id != node["ID"] for host in hosts.values()):
                hosts |= _find_node(stack, node, logins)
        refuse([f"{host.name}: {text}" for host in hosts.values() for text in firewall_obstacles(host)])
        names = {node["Description"]["Hostname"] for node in nodes}
        logins = {name: logins[name] for name in names & logins.keys()}
        logins |= {host.hostname: host.name for host in hosts.values()}
        addresses = [address for host in hosts.values() for address in host.addresses]
        addresses += filter(None, (node["Status"].get("Addr") for node in nodes))
        changed: dict[Remote, Rules] = {}
        # one by one, since each new login may ask something
        for remote, host in hosts.items():
            api_port = api.port if host.membership.is_manager or host.name in api.managers else 0
            before, after = stored_rules(host), rules_for(host, addresses, ports, logins, api_port)
            if mends or before != after:
                if remote not in named and not host.firewalls:
                    # the plan has only the notes of the hosts that the command names
                    click.echo(f"Note: {firewall_note(host, ports)}")
                change_firewall(remote, before, after)
                changed[remote] = after
                if api_port:
                    remote.say(f"its firewall admits everybody to {api_port}/tcp, the port for tokens")
        return sum(on_each(lambda remote: _show_trials(remote, hosts[remote], changed[remote]), list(changed)))


def _show_trials(remote: Remote, host: Host, rules: Rules) -> int:
    verdicts = try_firewall(remote, host, rules)
    if is_left_outdated(stored_rules(host), rules):
        remedy = "start it and repeat this command, unless it is gone for good"
        verdicts.append(
            Verdict(text=f"problem: its stopped firewalld would cut new nodes off: {remedy}", is_problem=True)
        )
    for verdict in verdicts:
        remote.say(verdict.text)
    return sum(verdict.is_problem for verdict in verdicts)


def _find_node(stack: contextlib.ExitStack, node: Json, logins: dict[str, str]) -> dict[Remote, Host]:
    """Log in to a node that the command doesn't name."""
    name, reason = node["Description"]["Hostname"], ""
    if node["Status"]["State"] == "down":
        click.echo(f"Note: node {name} is down. If it returns, name it in shoal fleet up, which updates its firewall.")
        return {}
    for login in filter(None, dict.fromkeys((logins.get(name), *os.environ.get(HOSTS_VARIABLE, "").split()))):
        try:
            (remote,) = stack.enter_context(connected([login]))
            if (host := survey(remote)).membership.node_id == node["ID"]:
                return {remote: host}
        except ShoalError as error:
            reason = reason or f" ({error.message})"
    raise ShoalError(
        f"the firewall of node {name} must change too, but its login is unknown or fails{reason}: "
        f"list all hosts in {HOSTS_VARIABLE}, or leave all firewalls alone with --firewall=false"
    )


def change_firewall(remote: Remote, before: Rules, after: Rules) -> None:
    """Change a host's rules, and keep them only if a new login succeeds. Raises ShoalError."""
    mark = os.urandom(8).hex()
    # first that of an interrupted run, whose timer would otherwise undo this change too
    remote.script(f"{_UNDO_NOW}\ncat >{_UNDO}.$2", "*", mark, content=undoing_script(before, after).encode())
    try:
        remote.script(_CHANGE, mark, str(UNDO_SECONDS), content=change_script(before, after).encode())
        remote.run_in_new_login("rm", f"{_UNDO}.{mark}")
    except ShoalError as error:
        outcome = f"undoes that within {UNDO_SECONDS} s"
        with contextlib.suppress(ShoalError):
            remote.script(_UNDO_NOW, mark, timeout_seconds=UNDO_SECONDS)
            outcome = "has undone that"
        raise ShoalError(
            f"{error.message}\n{remote.name}: changing its firewall, or a login after it, failed; the host {outcome}"
        ) from None
    write_note(remote, "firewall", msgspec.json.encode(after).decode())
    remote.script('sh -ec "$(cat)"', content=keeping_script(after).encode())
    remote.say("its firewall admits the nodes, and a new login works")
