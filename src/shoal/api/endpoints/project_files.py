"""`/shoal/stacks/{name}/mounts`: how the files of a project compare with those on the nodes. Not in Docker's API."""

from __future__ import annotations

import asyncio

from aiohttp import web

from shoal.api.requests import read_body, read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.deployments.history import services_of
from shoal.core.images.shared import file_images, holders
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.host_paths import is_data_folder
from shoal.lib.supervise import gather
from shoal.model.base import replace
from shoal.model.containers.project_files import MountAnswer, MountQuestions
from shoal.model.objects import Node, node_name
from shoal.model.states import NodeState
from shoal.model.tokens import DEPLOY
from shoal.model.volumes.calls import CompareMounts

# a node only looks for the paths, or else reads the files that have changed
LOOKING_SECONDS, READING_SECONDS = 5.0, 75.0


async def compare_mounts(request: web.Request) -> web.Response:
    """Return the nodes' answers, and the images of files that are there."""
    mounts, view = (await read_body(request, MountQuestions)).mounts, await read_view(request)
    for mount in mounts:
        if not is_data_folder(mount.source) or "\0" in mount.source:
            raise InvalidArgument(f"Source: {mount.source!r} can't hold the files of a project: use another folder")
    remote, nodes = require_manager(request).remote_containers, list(view.nodes())
    asked = [each for each in nodes if mounts and each.status.state == NodeState.READY]

    async def ask(node: Node) -> list[MountAnswer] | None:
        try:
            async with asyncio.timeout(READING_SECONDS if any(each.buckets for each in mounts) else LOOKING_SECONDS):
                found = await remote.request(node.id, CompareMounts(mounts=mounts))
        except (TimeoutError, ShoalError):
            return None
        return [replace(each, node=node_name(node, node.id)) for each in found.mounts]

    specs = (each.spec for each in services_of(view, request.match_info["name"]))
    images = {
        f"{name}@{digest}" for spec in specs for digest, name in file_images(spec).items() if holders(nodes, digest)
    }
    answers = await gather(*map(ask, asked))
    silent = [node for node, answer in zip(asked, answers, strict=True) if answer is None]
    return json_response(
        {
            "Mounts": [each for answer in answers for each in answer or ()],
            "Images": sorted(images),
            "Unanswered": sorted(node_name(node, node.id) for node in silent),
        }
    )


ROUTES = (Route("POST", "/shoal/stacks/{name}/mounts", compare_mounts, DEPLOY),)
