"""`shoal migrate`: moves a running Docker Swarm to Shoal on the same hosts, with a way back."""

from __future__ import annotations

from typing import Any

import click

from shoal.cli.commands.fleet import PACKAGE, named_hosts
from shoal.cli.fleet.forming import examine, show_plan
from shoal.cli.fleet.packages import find_packages
from shoal.cli.fleet.remote import Remote, connected, on_each, refuse
from shoal.cli.fleet.survey import membership_of
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.migrate import journal
from shoal.cli.migrate.carrier import LOG, carry_out, send_order
from shoal.cli.migrate.checking import Checker
from shoal.cli.migrate.preparing import copy_images, copy_objects, form, forming_for, set_label, uncopied
from shoal.cli.migrate.swarms import Swarms
from shoal.cli.migrate.switching import NANOSECONDS, Order
from shoal.cli.migrate.undo_checks import prepare_return
from shoal.cli.registry_logins import read_logins
from shoal.cli.session import confirm
from shoal.core.migrate.inventory import Group
from shoal.core.migrate.obstacles import find_obstacles_to_finish
from shoal.core.migrate.plans import RETURNING, SWITCHED, SWITCHING
from shoal.errors import InvalidArgument
from shoal.language.values import parse_positive_duration

_HERE = "shoal.cli.commands.migrate"
# a label of Shoal's swarm: the id of the Docker Swarm that may be dissolved
FINISHED = "shoal.migrated-from"
TIMEOUT_SECONDS = 300.0
STATES = {
    SWITCHING: "on its way to Shoal; if it stays so, run switch or back",
    SWITCHED: "in Shoal",
    RETURNING: "on its way to Docker; if it stays so, run back or switch",
}

migrate = LazyGroup(
    "migrate",
    lazy={
        "plan": (f"{_HERE}:plan", "Show how the services would move, and what is in the way"),
        "prepare": (f"{_HERE}:prepare", "Form Shoal's swarm beside Docker's, and copy what services need"),
        "switch": (f"{_HERE}:switch", "Move a group of services to Shoal"),
        "back": (f"{_HERE}:back", "Return a group to Docker, with its current data"),
        "status": (f"{_HERE}:status", "Show where each group runs"),
        "finish": (f"{_HERE}:finish", "Make Docker leave its swarm, which ends the way back"),
    },
    help="Move a running Docker Swarm to Shoal",
    context_settings={"help_option_names": ["--help"]},
)

_HOSTS = click.argument("hosts", nargs=-1)
_ANONYMOUS = flag("--discard-anonymous-volumes", text="Accept that volumes without a name end with Docker's tasks")
_ENCRYPT = flag("--encrypt-networks", text="Encrypt all traffic between nodes (default: if their addresses are public)")
_FORCE = flag("--force", text="Don't ask for confirmation", short="-f")
_ON_NODE = flag("--here", text="Carry out the order on standard input; this is how the command runs on a manager")
_DRAIN = flag(
    "--drain",
    "duration",
    "Time for open connections to end",
    parse=parse_positive_duration,
    default="500ms; 5s without a pause",
)
_TIMEOUT = flag("--timeout", "duration", "Limit for each step", parse=parse_positive_duration, default="5m")


def _show_groups(swarms: Swarms, discards_anonymous: bool) -> list[str]:
    checker = Checker(swarms, discards_anonymous)
    obstacles: list[str] = []
    for group in (each for each in swarms.groups if each.name not in swarms.entries):
        checker.show(group)
        obstacles += (f"group {group.name}: {text}" for text in checker.obstacles(group) or checker.refusals(group))
    if swarms.docker.get("/swarm")["Spec"].get("EncryptionConfig", {}).get("AutoLockManagers"):
        click.echo("Note: autolock isn't carried over: after prepare, run shoal swarm update --autolock")
    return obstacles


@command("plan", "[OPTIONS] [HOST...]", "Show how the services would move, and what is in the way; changes nothing")
@_ANONYMOUS
@_ENCRYPT
@PACKAGE
@_HOSTS
def plan(hosts: tuple[str, ...], **given: Any) -> None:
    """Print the plan, and fail if there are obstacles."""
    packages = find_packages(given["package"])
    with connected(named_hosts(hosts)) as remotes:
        swarms = Swarms(remotes)
        fleet = forming_for(swarms, packages, given["encrypt_networks"]).plan()
        show_plan(fleet)
        refuse([*swarms.node_obstacles(), *fleet.obstacles, *_show_groups(swarms, given["discard_anonymous_volumes"])])


@command("prepare", "[OPTIONS] [HOST...]", "Form Shoal's swarm beside Docker's, and copy what services need")
@_ENCRYPT
@PACKAGE
@_HOSTS
def prepare(hosts: tuple[str, ...], **given: Any) -> None:
    """Install, form and copy."""
    packages = find_packages(given["package"])
    with connected(named_hosts(hosts)) as remotes:
        swarms = Swarms(remotes)
        forming = forming_for(swarms, packages, given["encrypt_networks"])
        fleet = forming.plan()
        show_plan(fleet)
        refuse([*swarms.node_obstacles(), *fleet.obstacles])
        form(swarms, forming, fleet)
        copy_objects(swarms)
        waiting = [group for group in swarms.groups if group.name not in swarms.entries]
        copy_images(swarms, waiting)
        on_each(examine, remotes)
        click.echo(f"Prepared. Groups for shoal migrate switch: {', '.join(each.name for each in waiting) or 'none'}")


def _order(group: Group, given: dict[str, Any]) -> Order:
    return Order(
        logins={each.name: read_logins().headers(each.container["Image"]) for each in group.members},
        timeout_seconds=given["timeout"] / NANOSECONDS if given["timeout"] else TIMEOUT_SECONDS,
        drain_seconds=given["drain"] / NANOSECONDS if given["drain"] else None,
        stops_first=bool(given.get("stop_first")),
    )


def _prepared(remotes: list[Remote]) -> Swarms:
    swarms = Swarms(remotes)
    if not swarms.is_formed:
        raise InvalidArgument("not every host is in Shoal's swarm: run shoal migrate prepare first")
    return swarms


@command("switch", "[OPTIONS] GROUP [HOST...]", "Move a group of services to Shoal; if they don't start, they return")
@_ANONYMOUS
@_DRAIN
@_FORCE
@_ON_NODE
@flag("--stop-first", text="Never run the group in both swarms at once")
@_TIMEOUT
@click.argument("name")
@_HOSTS
def switch(name: str, hosts: tuple[str, ...], **given: Any) -> None:
    """Check, bring the copies up to date, and have a manager switch."""
    if given["here"]:
        carry_out("switch", name)
        return
    with connected(named_hosts(hosts)) as remotes:
        swarms = _prepared(remotes)
        group = journal.find_group(swarms.groups, name)
        refuse(swarms.node_obstacles())
        copy_objects(swarms)
        checker = Checker(swarms, given["discard_anonymous_volumes"])
        checker.show(group, bool(given["stop_first"]))
        refuse(checker.obstacles(group))
        refuse(
            [f"the {each} wasn't copied: remove the cause, or create it in Shoal" for each in checker.missing(group)]
        )
        copy_images(swarms, [group])
        refuse(checker.refusals(group))
        confirm(f"This moves the group {name} to Shoal.", force=bool(given["force"]))
        send_order(swarms.manager, "switch", name, _order(group, given))


@command("back", "[OPTIONS] GROUP [HOST...]", "Return a group to Docker, with its current data but its earlier specs")
@_DRAIN
@_ON_NODE
@_TIMEOUT
@click.argument("name")
@_HOSTS
def back(name: str, hosts: tuple[str, ...], **given: Any) -> None:
    """Have a manager return the group."""
    if given["here"]:
        carry_out("back", name)
        return
    with connected(named_hosts(hosts)) as remotes:
        swarms = _prepared(remotes)
        group = journal.find_group(swarms.groups, name)
        prepare_return(swarms, group)
        send_order(swarms.manager, "back", name, _order(group, given))


@command("status", "[HOST...]", "Show where each group runs")
@_HOSTS
def status(hosts: tuple[str, ...]) -> None:
    """Print the groups with their running tasks, and the last steps."""
    with connected(named_hosts(hosts)) as remotes:
        swarms = Swarms(remotes)
        sides = [
            swarms.docker.get("/services", {"status": "true"}),
            swarms.shoal.get("/services", {"status": "true"}) if swarms.is_formed else [],
        ]
        theirs, ours = (
            {each["Spec"]["Name"]: each["ServiceStatus"]["RunningTasks"] for each in side} for side in sides
        )
        for group in swarms.groups:
            entry = swarms.entries.get(group.name)
            click.echo(f"Group {group.name}: {STATES[entry.state] if entry else 'in Docker'}")
            for name in (member.name for member in group.members):
                click.echo(f"  {name}: {theirs.get(name, 0)} tasks in Docker, {ours.get(name, 0)} in Shoal")
        if steps := swarms.manager.script('tail -n 5 "$1" 2>/dev/null || true', LOG).rstrip():
            click.echo(f"The last steps on {swarms.manager.name}:\n{steps}")


def _prepare_finish(swarms: Swarms) -> None:
    moved = {name for name, entry in swarms.entries.items() if entry.state == SWITCHED}
    networks = {each["Name"] for each in swarms.docker.get("/networks", {"filters": {"scope": ["swarm"]}})}
    refuse(list(find_obstacles_to_finish(swarms.groups, moved, swarms.hosts(), networks)))
    copy_objects(swarms)
    refuse([f"only Docker has the {each}: create it in Shoal, or remove it from Docker" for each in uncopied(swarms)])


@command("finish", "[OPTIONS] [HOST...]", "Make Docker leave its swarm, which ends the way back")
@_FORCE
@_HOSTS
def finish(hosts: tuple[str, ...], force: bool | None) -> None:
    """Dissolve Docker's swarm once every group has moved."""
    with connected(named_hosts(hosts)) as remotes:
        manager = next((each for each in remotes if membership_of(each).is_manager), None)
        if manager is None:
            raise InvalidArgument("none of the hosts is a manager of Shoal's swarm: name every node")
        ours = {node["ID"] for node in manager.shoal.get("/nodes")}
        states = [(remote, remote.docker.get("/info")["Swarm"]) for remote in remotes]
        # Docker's swarm can't be asked any more once its nodes have begun to leave
        is_whole = all(state["NodeID"] in ours for _, state in states)
        if is_whole or FINISHED not in (manager.shoal.get("/swarm")["Spec"].get("Labels") or {}):
            swarms = _prepared(remotes)
            _prepare_finish(swarms)
            confirm("This dissolves Docker's swarm: there is no way back afterwards.", force=bool(force))
            set_label(manager, FINISHED, swarms.docker.get("/swarm")["ID"])
        for remote, state in sorted(states, key=lambda pair: pair[1]["ControlAvailable"]):
            # with another id, it is in another swarm
            if state["NodeID"] in ours:
                remote.docker.post("/swarm/leave", query={"force": True})
                remote.say("Docker has left its swarm")
    click.echo(f"Finished. To manage the swarm: export SHOAL_HOST=ssh://{manager.name}")
