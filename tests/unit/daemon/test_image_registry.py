"""What managers give to whom when nodes ask for images."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest
from aiohttp import ClientPayloadError, ClientSession, web

from shoal.core.images.lending import digest_as_tag
from shoal.core.images.shared import as_chosen
from shoal.core.migrations import missing_facts
from shoal.daemon.node_port.image_registry import BLOB_PATH, MANIFEST_PATH, ImageRegistry
from shoal.engine.images.formats import sha256
from shoal.errors import NotFound, Unavailable
from shoal.language.image_reference import parse_reference
from shoal.lib.clock import ManualClock
from shoal.model.actions import Create
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec, ImagePin, PullOptions
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.node_port import Identity
from shoal.model.objects import (
    ManagerStatus,
    Node,
    NodeDescription,
    NodeStatus,
    Platform,
    Revision,
    Task,
    TaskStatus,
    revision_id,
)
from shoal.model.specs import ServiceSpec, TaskSpec
from shoal.model.states import NodeState, Role, TaskState
from tests.doubles.consensus import make_store
from tests.doubles.fake_engine import FakeImages

APP = "docker.io/library/app"
MANAGER = Identity(node_id="m1", role=Role.MANAGER, cluster_id="c")
RUNS_APP = Identity(node_id="w1", role=Role.WORKER, cluster_id="c")
RUNS_NOTHING = Identity(node_id="w2", role=Role.WORKER, cluster_id="c")


class Blobs(FakeImages):
    """One image, made of files."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self.config, self.layer = self.put(b"{}"), self.put(b"0123456789")
        content = {
            "schemaVersion": 2,
            "config": {"digest": self.config, "size": 2, "mediaType": "application/vnd.oci.image.config.v1+json"},
            "layers": [{"digest": self.layer, "size": 10, "mediaType": "application/vnd.oci.image.layer.v1.tar"}],
        }
        self.digest = self.put(json.dumps(content).encode())
        self.image = SharedImage(repository=APP, tag="latest", digest=self.digest, os="linux", architecture="amd64")

    def put(self, content: bytes) -> str:
        digest = sha256(content)
        (self._directory / digest).write_bytes(content)
        return digest

    def shared(self):
        return (self.image,)

    def blob(self, digest):
        path = self._directory / digest
        return path if path.exists() else None


class Remote:
    """Another node that has the same files."""

    def __init__(self, blobs: Blobs) -> None:
        self.blobs = blobs

    async def read_blob(self, node_id, digest, offset=0, manifest_of=""):
        path = self.blobs.blob(self.blobs.digest if manifest_of.startswith(APP) else digest)
        if node_id != "w1" or path is None:
            raise NotFound("it is not there")
        yield path.read_bytes()[offset:]


def make_node(node_id: str, *images: SharedImage, manages: str = "") -> Node:
    return Node(
        id=node_id,
        status=NodeStatus(state=NodeState.READY),
        description=NodeDescription(images=images, platform=Platform(architecture="x86_64", os="linux")),
        manager_status=ManagerStatus(raft_id=1, address=manages) if manages else None,
    )


async def ask(images, remote, nodes, chosen, requests, is_behind=False, **of_task):
    """Return status, location and body of the answers to these requests, each a caller, a path and a range."""
    store = make_store(ManualClock())
    container = ContainerSpec(image="app", pull_options=PullOptions(images=as_chosen(chosen)))
    spec = ServiceSpec(name="web", task_template=TaskSpec(container_spec=container))
    revision = Revision(id=revision_id("s", 1), service_id="s", spec_version=1, spec=spec)
    task = Task(id="t", service_id="s", spec_version=1, **{"node_id": "w1", **of_task})

    async def catch_up():
        if store.view.get(Task, task.id) is None:
            await store.update(lambda _view: [Create(object=each) for each in (*nodes, revision, task)])
            await store.update(missing_facts.tags)

    if is_behind:
        store.barrier = catch_up
    else:
        await catch_up()
    registry = ImageRegistry(store, images, remote, "m1")
    caller = MANAGER

    async def manifest(request):
        return await registry.manifest(request, caller)

    async def blob(request):
        return await registry.blob(request, caller)

    application = web.Application()
    application.router.add_get(MANIFEST_PATH, manifest)
    application.router.add_get(BLOB_PATH, blob)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    answers = []
    try:
        async with ClientSession() as session:
            for caller, path, begin in requests:  # noqa: B007 (the handlers read it)
                headers = {"Range": f"bytes={begin}-"} if begin else {}
                url = f"http://127.0.0.1:{runner.addresses[0][1]}{path}"
                async with session.get(url, headers=headers, allow_redirects=False) as response:
                    answers.append((response.status, response.headers.get("Location", ""), await response.read()))
    finally:
        await runner.cleanup()
    return answers


def test_a_worker_receives_only_what_its_tasks_need(tmp_path):
    images = Blobs(tmp_path)
    nodes = (make_node("m1", images.image), make_node("w1"), make_node("w2"))
    paths = [f"/v2/{APP}/manifests/latest", f"/v2/{APP}/manifests/{images.digest}"]
    paths += [f"/v2/{images.digest}/blobs/{images.layer}"]
    requests = [(caller, path, 0) for caller in (MANAGER, RUNS_APP, RUNS_NOTHING) for path in paths]
    answers = asyncio.run(ask(images, None, nodes, (images.image,), requests))
    assert [status for status, _, _ in answers] == [200] * 6 + [404] * 3
    assert answers[5][2] == b"0123456789"
    assert b"no task of node w2 needs" in answers[8][2]
    other = images.put(b"not part of the image")
    ((status, _, body),) = asyncio.run(
        ask(images, None, nodes, (images.image,), [(RUNS_APP, f"/v2/{images.digest}/blobs/{other}", 0)])
    )
    assert (status, b"the image has no blob" in body) == (404, True)


@pytest.mark.parametrize(
    ("of_task", "status"),
    [
        ({"desired_state": TaskState.READY}, 200),
        ({"desired_state": TaskState.COMPLETE}, 200),
        ({"desired_state": TaskState.SHUTDOWN}, 404),
        ({"node_id": "", "pull_node_id": "w1", "status": TaskStatus(state=TaskState.PENDING)}, 200),
        ({"node_id": "", "pull_node_id": "w2", "status": TaskStatus(state=TaskState.PENDING)}, 404),
    ],
    ids=["prepared", "job", "stopped", "pulled-ahead", "pulled-ahead-elsewhere"],
)
def test_a_worker_receives_the_image_of_every_task_that_it_is_to_run(tmp_path, of_task, status):
    images = Blobs(tmp_path)
    nodes = (make_node("m1", images.image), make_node("w1"), make_node("w2"))
    requests = [(RUNS_APP, f"/v2/{APP}/manifests/latest", 0)]
    assert asyncio.run(ask(images, None, nodes, (images.image,), requests, **of_task))[0][0] == status


@pytest.mark.parametrize("is_here", [True, False])
def test_a_manager_that_is_behind_catches_up_before_it_refuses(tmp_path, is_here):
    blobs = Blobs(tmp_path)
    nodes = (make_node("m1"), make_node("w1", blobs.image))
    requests = [(RUNS_APP, f"/v2/{APP}/manifests/{blobs.digest}", 0)]
    images = blobs if is_here else FakeImages()
    assert asyncio.run(ask(images, Remote(blobs), nodes, (blobs.image,), requests, is_behind=True))[0][0] == 200


def test_blobs_come_from_where_they_are(tmp_path):
    (tmp_path / "theirs").mkdir()
    theirs = Blobs(tmp_path / "theirs")
    path = f"/v2/{theirs.digest}/blobs/{theirs.layer}"
    requests = [(MANAGER, path, 0), (MANAGER, path, 4), (MANAGER, f"{path}?redirected=1", 0)]
    only_worker = (make_node("m1"), make_node("w1", theirs.image))
    answers = asyncio.run(ask(FakeImages(), Remote(theirs), only_worker, (), requests))
    assert answers == [(200, "", b"0123456789"), (206, "", b"456789"), (200, "", b"0123456789")]
    manager_too = (*only_worker, make_node("m2", theirs.image, manages="10.0.0.2:2377"))
    answers = asyncio.run(ask(FakeImages(), Remote(theirs), manager_too, (), requests))
    assert answers[0][:2] == (307, f"https://10.0.0.2:2377{path}?redirected=1")
    assert answers[2] == (200, "", b"0123456789"), "a redirected request is not sent on"


@pytest.mark.parametrize(("state", "status"), [(NodeState.UNKNOWN, 503), (NodeState.DOWN, 404)])
def test_an_image_is_worth_asking_for_again_while_its_only_holder_is_expected_back(tmp_path, state, status):
    theirs = Blobs(tmp_path)
    nodes = (make_node("m1"), replace(make_node("w1", theirs.image), status=NodeStatus(state=state)))
    requests = [(MANAGER, f"/v2/{APP}/manifests/{theirs.digest}", 0)]
    ((answered, _, _),) = asyncio.run(ask(FakeImages(), Remote(theirs), nodes, (), requests))
    assert answered == status


def test_images_for_other_platforms_are_not_offered(tmp_path):
    images = Blobs(tmp_path)
    arm = Node(id="m1", description=NodeDescription(platform=Platform(architecture="aarch64", os="linux")))
    ((status, _, body),) = asyncio.run(ask(images, None, (arm,), (), [(MANAGER, f"/v2/{APP}/manifests/latest", 0)]))
    assert (status, b"no node of the swarm has" in body) == (404, True)


def test_an_image_from_a_registry_is_lent_to_the_workers_that_need_it(tmp_path):
    blobs, nodes = Blobs(tmp_path), [make_node(name) for name in ("m1", "w1", "w2", "w3")]
    needing, other = (Identity(node_id=name, role=Role.WORKER, cluster_id="c") for name in ("w2", "w3"))
    by_id = digest_as_tag(parse_reference(f"app@{blobs.config}")).tag
    paths = [f"/v2/{APP}/manifests/latest", f"/v2/{APP}/manifests/{by_id}", f"/v2/{blobs.digest}/blobs/{blobs.layer}"]
    requests = [(caller, path, 0) for caller in (needing, other) for path in paths]
    requests.append((needing, f"/v2/{APP}/manifests/private", 0))
    task = {"node_id": "w2", "known_images": (ImagePin(id=blobs.config),)}
    answers = asyncio.run(ask(FakeImages(), Remote(blobs), nodes, (), requests, **task))
    assert [status for status, _, _ in answers] == [200] * 3 + [404] * 4
    assert answers[2][2] == b"0123456789"


def test_a_layer_whose_holder_goes_away_is_cut_short_and_not_filled_up_with_the_error(tmp_path):
    class Leaving(Remote):
        async def read_blob(self, node_id, digest, offset=0, manifest_of=""):
            if digest == self.blobs.layer:
                yield b"0123"
                raise Unavailable("the node is gone")
            yield self.blobs.blob(digest).read_bytes()

    images = Blobs(tmp_path)
    nodes = (make_node("m1"), make_node("w1", images.image))
    requests = [(MANAGER, f"/v2/{images.digest}/blobs/{images.layer}", 0)]
    with pytest.raises(ClientPayloadError):
        asyncio.run(ask(FakeImages(), Leaving(images), nodes, (images.image,), requests))
