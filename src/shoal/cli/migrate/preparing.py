"""Forms Shoal's swarm beside Docker's, and copies what services need. Nothing here touches what runs."""

from __future__ import annotations

import base64
from collections.abc import Sequence

import click

from shoal.cli.fleet.forming import Forming
from shoal.cli.fleet.remote import DOCKER, Remote, on_each
from shoal.cli.migrate import journal
from shoal.cli.migrate.swarms import Swarms
from shoal.cli.registry_logins import read_logins
from shoal.cli.services.spec import familiar_image
from shoal.client.connection import Client, RemoteError
from shoal.client.waiting import wait_for
from shoal.core.fleet.forming import FleetPlan, Wish
from shoal.core.fleet.hosts import Package, Ports
from shoal.core.migrate.inventory import READER, Group
from shoal.core.migrate.translation import is_readable, network_request, overlapping_routes, reason_for_another_subnet
from shoal.core.settings.swarm import EXPECTED_NODES
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

PORTS = Ports(node=2378, data=4790)
READER_SECONDS = 600
COPY_SECONDS = 3600.0
# an image of the host's own two programs, so that no registry is needed; prints its id
READER_IMAGE = r"""
files=$(for program in /bin/sleep /bin/cat; do echo $program; ldd $program | grep -o '/[^ ]*'; done | sort -u)
tar -chP $files | "$@" import -
"""
COPY_IMAGE = 'id=$1; shift; "$@" save "$id" | shoal image load --quiet'


def forming_for(swarms: Swarms, packages: tuple[Package, ...], encrypts: bool | None) -> Forming:
    """Return what forms a swarm with the roles and addresses of Docker's."""
    wish = Wish(
        managers=tuple(each.name for each in swarms.managers), packages=packages, ports=PORTS, encrypts=encrypts
    )
    return Forming(swarms.remotes, wish, {name: info["Swarm"]["NodeAddr"] for name, info in swarms.infos.items()})


def form(swarms: Swarms, forming: Forming, plan: FleetPlan) -> None:
    """Form the swarm. Its nodes have the ids of Docker's."""
    theirs = swarms.docker.get("/swarm")
    expected = ",".join(node_id for name, node_id in swarms.node_ids.items() if name not in swarms.joined)
    founding = {
        "DefaultAddrPool": theirs.get("DefaultAddrPool"),
        "SubnetSize": theirs.get("SubnetSize"),
        "Spec": {
            **{key: theirs["Spec"][key] for key in ("Orchestration", "Dispatcher")},
            "Labels": {EXPECTED_NODES.label: expected},
        },
    }
    if plan.hosts[0].step != "init":
        set_label(
            next(each for each in swarms.remotes if each.name == plan.hosts[0].name), EXPECTED_NODES.label, expected
        )
    set_label(forming.form(forming.install(plan), founding, swarms.node_ids), EXPECTED_NODES.label, "")
    swarms.is_formed = True


def set_label(manager: Remote, label: str, value: str) -> None:
    """Set a label of Shoal's swarm; an empty value removes it."""

    def edit(spec: Json) -> Json:
        others = {key: text for key, text in (spec.get("Labels") or {}).items() if key != label}
        return {**spec, "Labels": others | ({label: value} if value else {})}

    manager.shoal.change("/swarm", edit)


def copy_objects(swarms: Swarms) -> None:
    """Copy nodes' labels, networks, configs and secrets. What Shoal refuses is reported, and holds up its group."""
    shoal = swarms.shoal
    # once a group has moved, Shoal's nodes are the ones that people change
    for node_id, node in () if swarms.entries else swarms.nodes.items():
        copied = {key: node["Spec"][key] for key in ("Labels", "Availability")}
        shoal.change(f"/nodes/{node_id}", lambda spec, copied=copied: {**spec, **copied})  # type: ignore[misc]
    _copy_networks(swarms)
    for config in _due(swarms, "configs"):
        _create(swarms, "configs", config["Spec"])
    _copy_secrets(swarms, [secret for secret in _due(swarms, "secrets") if is_readable(secret)])


def _copy_networks(swarms: Swarms) -> None:
    """Docker has chosen its subnets without regard to Shoal's networks, or to the hosts' routes."""
    ours, swarm = swarms.shoal.get("/networks"), swarms.docker.get("/swarm")
    have = {network["Name"] for network in ours}
    taken = {config.get("Subnet") for network in ours for config in network["IPAM"].get("Config") or ()}
    routes, displaced = swarms.routed_networks(), []
    for network in swarms.docker.get("/networks", {"filters": {"scope": ["swarm"]}}):
        if network["Name"] in have or network["Driver"] != "overlay" or network.get("Ingress"):
            continue
        if reason := reason_for_another_subnet(network, swarm, taken, routes):
            displaced.append((network, reason))
            continue
        for route in overlapping_routes(network, routes):
            click.echo(
                f"Note: the network {network['Name']} overlaps a host's route to {route}, and a client there that has "
                "a task's address gets no answer: remove Shoal's copy, and create it with another --subnet"
            )
        _create(swarms, "networks", network_request(network))
    # last, or they would take the subnets of the others
    for network, reason in displaced:
        click.echo(f"Note: the network {network['Name']} gets another subnet, since {reason}")
        _create(swarms, "networks", {**network_request(network), "IPAM": {}})


def uncopied(swarms: Swarms) -> list[str]:
    """Return the secrets and configs that Shoal still lacks after `copy_objects`, such as `secret key`."""
    return [f"{kind[:-1]} {each['Spec']['Name']}" for kind in ("secrets", "configs") for each in _due(swarms, kind)]


def _create(swarms: Swarms, kind: str, spec: Json) -> None:
    try:
        swarms.shoal.post(f"/{kind}/create", spec)
    except RemoteError as error:
        click.echo(f"Not copied: {kind[:-1]} {spec['Name']}: {error.message}")
    else:
        click.echo(f"Copied {kind[:-1]} {spec['Name']}")


def _due(swarms: Swarms, kind: str) -> list[Json]:
    """Return the secrets or configs that Shoal lacks. Its copies of those that were created anew since are removed."""
    ours = {each["Spec"]["Name"]: each for each in swarms.shoal.get(f"/{kind}")}
    due = []
    for theirs in swarms.docker.get(f"/{kind}"):
        copy = ours.get(theirs["Spec"]["Name"])
        is_stale = copy is not None and copy["CreatedAt"].rstrip("Z") < theirs["CreatedAt"].rstrip("Z")
        if copy is not None and is_stale:
            swarms.shoal.delete(f"/{kind}/{copy['ID']}")
        if (copy is None or is_stale) and journal.LABEL not in (theirs["Spec"].get("Labels") or {}):
            due.append(theirs)
    return due


def _copy_secrets(swarms: Swarms, secrets: Sequence[Json]) -> None:
    """Read secrets from a task that only sleeps. They pass through pipes and memory, never a file or a log."""
    docker, host = swarms.docker, _reader_host(swarms)
    if docker.find(f"/services/{READER}"):
        docker.delete(f"/services/{READER}")
    if not secrets:
        return
    image = host.script(READER_IMAGE, *DOCKER).split()[-1]
    uses = [
        {
            "SecretID": each["ID"],
            "SecretName": each["Spec"]["Name"],
            "File": {"Name": each["ID"], "UID": "0", "GID": "0", "Mode": 0o400},
        }
        for each in secrets
    ]
    template = {
        # it ends by itself if this command is killed
        "ContainerSpec": {
            "Image": image,
            "Command": ["/bin/sleep", str(READER_SECONDS)],
            "Secrets": uses,
            "StopSignal": "SIGKILL",
        },
        "Placement": {"Constraints": [f"node.id=={swarms.node_ids[host.name]}"]},
        "RestartPolicy": {"Condition": "none"},
        "LogDriver": {"Name": "none"},
    }
    reader = docker.post("/services/create", {"Name": READER, "TaskTemplate": template})["ID"]

    def find_container() -> str:
        for status in (task["Status"] for task in docker.get("/tasks", {"filters": {"service": [reader]}})):
            if status["State"] in ("failed", "rejected"):
                raise ShoalError(f"the task that reads secrets failed: {status.get('Err')}")
            if status["State"] == "running":
                return str(status["ContainerStatus"]["ContainerID"])
        return ""

    try:
        container = wait_for(find_container, "the task that reads secrets", READER_SECONDS)
        for secret in secrets:
            # `docker cp` would return empty files
            value = host.run(*DOCKER, "exec", container, "/bin/cat", f"/run/secrets/{secret['ID']}")
            _create(swarms, "secrets", {**secret["Spec"], "Data": base64.b64encode(value).decode()})
    finally:
        docker.delete(f"/services/{reader}")


def _reader_host(swarms: Swarms) -> Remote:
    """Prefer a manager, which has every secret anyway."""

    def rank(remote: Remote) -> tuple[bool, bool]:
        return swarms.nodes[swarms.node_ids[remote.name]]["Spec"][
            "Availability"
        ] != "active", remote not in swarms.managers

    return min(swarms.remotes, key=rank)


def copy_images(swarms: Swarms, groups: Sequence[Group]) -> None:
    """Give each host's Shoal the images that its Docker has."""
    images = {member.container["Image"] for group in groups for member in group.members if "Image" in member.container}

    def copy(remote: Remote) -> None:
        for image in sorted(images):
            theirs = remote.docker.find(f"/images/{image}/json")
            if theirs is None or _image_id(remote.shoal, image) == theirs["Id"]:
                continue
            # the registry proves a digest
            if "@" in image and pull_image(remote, remote.shoal, image):
                continue
            remote.say(f"copying the image {image}")
            loaded = remote.script(COPY_IMAGE, theirs["Id"], *DOCKER, timeout_seconds=COPY_SECONDS).split()[-1]
            if "@" in image:
                remote.shoal.post(f"/shoal/images/{loaded}/digest", query={"reference": image})
            elif not image.startswith("sha256:"):
                remote.run("shoal", "image", "tag", loaded, image)

    on_each(copy, swarms.remotes)


def _image_id(engine: Client, image: str) -> str:
    return str((engine.find(f"/images/{image}/json") or {}).get("Id", ""))


def pull_image(remote: Remote, engine: Client, image: str) -> bool:
    """Have one of a host's engines pull an image that it lacks; return whether it has it now."""
    if _image_id(engine, image):
        return True
    remote.say(f"pulling {image}")
    try:
        # without a tag, Docker would pull every one
        engine.post("/images/create", None, {"fromImage": familiar_image(image)}, read_logins().headers(image))
    except RemoteError as error:
        remote.say(error.message)
    return bool(_image_id(engine, image))
