from __future__ import annotations

from types import SimpleNamespace

import pytest

from shoal.core.images import tags
from shoal.core.images.shared import as_chosen, choose_image, digest_of
from shoal.core.migrations import missing_facts
from shoal.language.image_reference import has_registry
from shoal.model.containers.spec import ContainerSpec, PlatformImage, PullOptions
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.objects import ManagerStatus, Node, NodeDescription, NodeStatus
from shoal.model.specs import ServiceSpec, TaskSpec
from shoal.model.states import NodeState

APP = "docker.io/library/app"


def digest(number: int) -> str:
    return f"sha256:{number:064x}"


def image(number: int, tag: str = "latest", repository: str = APP, at: int = 0, architecture: str = "amd64"):
    return SharedImage(
        repository=repository, tag=tag, digest=digest(number), os="linux", architecture=architecture, tagged_at_ns=at
    )


def spec(name: str, *chosen: SharedImage) -> ServiceSpec:
    container = ContainerSpec(image=name, pull_options=PullOptions(images=as_chosen(chosen)))
    return ServiceSpec(task_template=TaskSpec(container_spec=container))


def node(number: int, *images: SharedImage, manages: bool = True, state: NodeState = NodeState.READY) -> Node:
    return Node(
        id=f"n{number}",
        number=number,
        description=NodeDescription(images=images),
        status=NodeStatus(state=state),
        manager_status=ManagerStatus(raft_id=number, address="") if manages else None,
    )


def migrated(known):
    nodes = [node(number, each) for number, each in enumerate(known)]
    written = missing_facts.tags(SimpleNamespace(nodes=lambda: nodes, record=lambda _id: None))
    return SimpleNamespace(nodes=lambda: nodes, record={each.object.id: each.object for each in written}.get)


def find_images(known, reference):
    return tags.find_images(migrated(known), reference)


def digests_for(spec, known):
    return tags.digests_for(migrated(known), spec)


def test_a_tag_from_an_earlier_version_refers_to_the_image_tagged_last():
    known = (image(1, at=1), image(3, at=3), image(2, at=2), image(4, "1.0", at=4), image(5, repository="r/app", at=5))
    assert find_images(known, "app") == (known[1],)
    assert find_images(known, "app:1.0") == (known[3],)
    assert find_images(known, "r/app:latest") == (), "another repository of Docker Hub"
    assert find_images(known, f"app@{digest(2)}") == (known[2],)
    assert find_images(known, f"app:latest@{digest(9)}") == ()
    assert find_images(known, "not a name") == ()


def test_each_platform_has_its_own_image():
    known = (image(1, at=1), image(2, at=2, architecture="arm64"), image(3, at=3))
    found = find_images(known, "app")
    assert {each.architecture: each.digest for each in found} == {"amd64": digest(3), "arm64": digest(2)}
    assert find_images(known, f"app:latest@{digest_of(found)}") == found, "the digest stands for all platforms"
    chosen = as_chosen(found)
    assert choose_image(chosen, "x86_64").digest == digest(3)
    assert choose_image(chosen, "aarch64").digest == digest(2)
    assert choose_image(chosen, "riscv64") is None


@pytest.mark.parametrize(
    ("reference", "expected"),
    [
        ("app", False),
        ("user/app:1", False),
        ("registry.example/app", True),
        ("localhost:5000/app", True),
        ("???", False),
    ],
)
def test_names_with_a_registry(reference, expected):
    assert has_registry(reference) == expected


def test_services_need_the_images_chosen_for_them():
    one, two = image(1), image(2, at=2)
    assert digests_for(spec("app", one), (two,)) == {digest(1)}
    assert digests_for(spec("app"), (one, two)) == {digest(2)}, "without a choice, the current image of that name"
    assert digests_for(ServiceSpec(), (one,)) == frozenset()


def test_a_choice_survives_encoding():
    (chosen,) = as_chosen((image(1, architecture="arm64"),))
    assert chosen == PlatformImage(platform="linux/arm64", digest=digest(1))


def test_an_image_is_found_by_the_digest_that_it_has_lost_for_each_platform() -> None:
    lost, name = "sha256:" + "f" * 64, "docker.io/library/app"
    known = [
        SharedImage(repository=name, digest=f"sha256:{number:064}", architecture=cpu, os="linux", former_digest=lost)
        for number, cpu in enumerate(("amd64", "arm64"))
    ]
    assert find_images(known, f"app:1@{lost}") == tuple(known)
    assert find_images(known, f"other@{lost}") == find_images(known, "app") == ()
