"""The node's part in moving services between a Docker Swarm on the same host and this swarm."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from http import HTTPStatus
from pathlib import Path
from typing import Any

import aiohttp
import structlog

from shoal.agent.node_parts import NodeParts
from shoal.core.containers.volume import LOCAL_DRIVER, check_volume
from shoal.core.migrate.inventory import ENDED_STATES, SERVICE_NAME_LABEL, UNSTARTED_STATE, service_of
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.handover import return_data, take_data
from shoal.errors import Conflict, NotFound, Unavailable
from shoal.lib.supervise import gather
from shoal.model.base import Done
from shoal.model.containers.volume import Volume, VolumeRequest
from shoal.model.migrate import DiscardUnstarted, EnginesFound, ReturnVolume, SetGates, TakeoverCall, TakeVolume
from shoal.network.node import NodeNetwork

_log = structlog.get_logger(__name__)

DOCKER_SOCKET = "/run/docker.sock"
DOCKER_SECONDS = 120.0


async def handle(engine: RuncEngine, parts: NodeParts, call: TakeoverCall) -> Done | EnginesFound:
    """Carry out a request. Raises ShoalError; Unavailable if it may succeed later."""
    if isinstance(call, SetGates):
        assert isinstance(parts.network, NodeNetwork), "a real engine comes with the real network"
        await parts.network.set_gates(call.gates)
    elif isinstance(call, DiscardUnstarted):
        for each in await _live_containers({"status": [UNSTARTED_STATE]}):
            if service_of(each) and service_of(each) in call.services:
                # without force, Docker refuses if it has started since
                with contextlib.suppress(NotFound):
                    await _request_docker("DELETE", f"/containers/{each['Id']}", v="1")
    elif isinstance(call, TakeVolume):
        await _take(engine, parts, call.name)
    elif isinstance(call, ReturnVolume):
        await _return(engine, parts, call.name)
    else:
        containers, volumes = await gather(_live_containers({}), _request_docker("GET", "/volumes"))
        return EnginesFound(
            docker_services=tuple({service_of(each) for each in containers}),
            docker_unstarted=tuple({service_of(each) for each in containers if each["State"] == UNSTARTED_STATE}),
            docker_volumes=tuple(each["Name"] for each in volumes["Volumes"] or ()),
            shoal_services=tuple({each.config.labels.get(SERVICE_NAME_LABEL, "") for each in engine.list()}),
            shoal_volumes=tuple(each.name for each in engine.volumes.local() if not each.options),
        )
    return Done()


async def _take(engine: RuncEngine, parts: NodeParts, name: str) -> None:
    check_volume(name, {})
    theirs = await _request_docker("GET", f"/volumes/{name}")
    await _refuse_if_docker_uses(name)
    source, options = Path(theirs["Mountpoint"]), theirs["Options"] or {}
    is_plain = theirs["Driver"] == LOCAL_DRIVER and not options
    if is_plain and not source.is_dir() and _own(engine, name) is None:
        raise Conflict(f"volume {name} has no data at {source}, and an empty one must not stand in for it")
    request = VolumeRequest(name=name, driver=theirs["Driver"], driver_opts=options, labels=theirs["Labels"] or {})
    ours = await engine.volumes.create(request)
    # the data of the others is elsewhere
    if is_plain:
        _refuse_if_not_apart(ours, source)
        if source.is_dir() and name in engine.volumes.used():
            raise Conflict(f"volume {name} is used by a container of Shoal already: remove that")
        if source.is_dir():
            async with _outside_pool(parts, name):
                await asyncio.to_thread(take_data, source, Path(ours.mountpoint))
    _log.info("took a volume from Docker", name=name)


async def _return(engine: RuncEngine, parts: NodeParts, name: str) -> None:
    if (ours := _own(engine, name)) is None:
        return
    if name in engine.volumes.used():
        raise Conflict(f"volume {name} is still used by a container of Shoal: remove that")
    await _refuse_if_docker_uses(name)
    theirs = await _request_docker("POST", "/volumes/create", {"Name": name, "Labels": ours.labels})
    if theirs["Driver"] != LOCAL_DRIVER or theirs["Options"]:
        raise Conflict(f"Docker's volume {name} has a driver or options, unlike Shoal's: remove it from Docker")
    _refuse_if_not_apart(ours, Path(theirs["Mountpoint"]))
    async with _outside_pool(parts, name):
        aside = await asyncio.to_thread(return_data, Path(ours.mountpoint), Path(theirs["Mountpoint"]))
        await engine.volumes.remove(name)
    _log.info("returned a volume to Docker", name=name, earlier_data=str(aside or ""))


@contextlib.asynccontextmanager
async def _outside_pool(parts: NodeParts, name: str) -> AsyncIterator[None]:
    """A volume in the pool is a mount, which can't be renamed."""
    try:
        async with parts.pool.outside(name) if parts.pool is not None else contextlib.nullcontext():
            yield
    except OSError as error:
        raise Conflict(f"cannot hand volume {name} over: {error}") from None


def _own(engine: RuncEngine, name: str) -> Volume | None:
    return next((each for each in engine.volumes.local() if each.name == name and not each.options), None)


def _refuse_if_not_apart(ours: Volume, theirs: Path) -> None:
    if Path(ours.mountpoint).resolve() == theirs.resolve():
        raise Conflict(f"{DOCKER_SOCKET} leads to Shoal on this host: restart the Docker Engine")
    if ours.options:
        raise Conflict(f"Shoal's volume {ours.name} has options, unlike Docker's: remove it from Shoal")


async def _refuse_if_docker_uses(name: str) -> None:
    if users := await _live_containers({"volume": [name]}):
        raise Conflict(f"volume {name} is used by Docker's container {users[0]['Id'][:12]}: stop that")


async def _live_containers(filters: dict[str, list[str]]) -> list[dict[str, Any]]:
    found = await _request_docker("GET", "/containers/json", all="1", filters=json.dumps(filters))
    return [each for each in found if each["State"] not in ENDED_STATES]


async def _request_docker(method: str, path: str, body: object = None, **query: str) -> Any:
    connector, timeout = aiohttp.UnixConnector(DOCKER_SOCKET), aiohttp.ClientTimeout(DOCKER_SECONDS)
    try:
        async with (
            aiohttp.ClientSession(connector=connector, timeout=timeout) as session,
            session.request(method, f"http://docker{path}", json=body, params=query) as response,
        ):
            found = await response.json(content_type=None)
    except (aiohttp.ClientError, TimeoutError, ValueError) as error:
        raise Unavailable(f"the Docker Engine at {DOCKER_SOCKET} doesn't answer: {error}") from error
    if not response.ok:
        raise (NotFound if response.status == HTTPStatus.NOT_FOUND else Unavailable)(f"Docker: {found.get('message')}")
    return found
