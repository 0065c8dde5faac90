"""An update that replaces tasks runs what the image's name means now; other changes keep the version."""

from __future__ import annotations

import pytest

from shoal.core.images.shared import images_of
from shoal.model.base import replace
from shoal.model.containers.spec import Driver, Mount, VolumeOptions
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.specs import Placement
from tests.doubles.releasing import Change, ReleasingSwarm, container, forced, labelled, scaled, template, unchanged
from tests.doubles.swarm import job_spec, service_spec

ONE, TWO = (f"sha256:{digit * 64}" for digit in "12")


def build(swarm: ReleasingSwarm, digest: str) -> None:
    image = SharedImage(repository="docker.io/library/app", tag="latest", digest=digest, tagged_at_ns=swarm.now_ns)
    description = swarm.node("n1").description
    untagged = (replace(each, tag="") for each in description.images)
    swarm.list_images("n1", image, *untagged)


def rebuilt(name: str, *, is_job: bool = False) -> tuple[ReleasingSwarm, str]:
    swarm = ReleasingSwarm(1)
    build(swarm, ONE)
    id_ = swarm.launch(job_spec(2, 2, name) if is_job else service_spec("web", 2, name))
    build(swarm, TWO)
    return swarm, id_


def digests(swarm: ReleasingSwarm, id_: str) -> set[str]:
    swarm.settle()
    return {image.digest for task in swarm.running(id_) for image in images_of(swarm.view.revision_of(task).spec)}


@pytest.mark.parametrize(
    ("name", "change", "digest"),
    [
        ("app:latest", forced, TWO),
        ("app", container(env=("A=1",)), TWO),
        (f"app:latest@{ONE}", forced, TWO),
        (f"app:latest@{ONE}", container(image=f"app:latest@{TWO}"), TWO),
        (f"app:latest@{ONE}", container(env=("A=1",)), ONE),
        (f"app@{ONE}", forced, ONE),
    ],
)
def test_an_update_runs_what_the_name_means_and_a_rollback_what_ran(name: str, change: Change, digest: str) -> None:
    swarm, id_ = rebuilt(name)
    swarm.send(id_, change)
    assert digests(swarm, id_) == {digest}
    swarm.go_back(id_)
    assert digests(swarm, id_) == {ONE}


@pytest.mark.parametrize(
    "change",
    [
        scaled(4),
        labelled(a="b"),
        unchanged,
        template(placement=Placement(max_replicas=9)),
        container(image=f"app:latest@{ONE}"),
    ],
)
def test_other_changes_neither_replace_tasks_nor_mix_versions(change: Change) -> None:
    swarm, id_ = rebuilt("app:latest")
    before = [task.id for task in swarm.running(id_)]
    swarm.send(id_, change)
    assert digests(swarm, id_) == {ONE}
    assert [task.id for task in swarm.running(id_)][:2] == before


def listed(swarm: ReleasingSwarm, node_id: str, digest: str, tag: str, architecture: str = "") -> None:
    image = SharedImage(
        repository="docker.io/library/app", tag=tag, digest=digest, architecture=architecture, tagged_at_ns=swarm.now_ns
    )
    swarm.list_images(node_id, image)
    swarm.pass_seconds(60)


def test_a_restart_takes_the_image_for_a_further_platform() -> None:
    swarm = ReleasingSwarm(2)
    listed(swarm, "n2", ONE, "latest", architecture="arm64")
    arm_node = swarm.node("n2").description
    listed(swarm, "n2", TWO, "latest")
    id_ = swarm.launch(service_spec("web", 2, "app:latest"))
    swarm.list_images("n1", *arm_node.images)
    assert not swarm.send(id_, forced)
    assert {image.digest for image in images_of(swarm.view.service(id_).spec)} == {ONE, TWO}


def test_every_run_of_a_job_takes_the_current_image() -> None:
    swarm, id_ = rebuilt("app:latest", is_job=True)
    swarm.send(id_, unchanged)
    assert digests(swarm, id_) == {TWO}


def test_a_failed_release_that_is_sent_again_takes_its_repaired_image() -> None:
    swarm, id_ = rebuilt("app:latest")
    swarm.send(id_, forced)
    swarm.pass_seconds(1)
    swarm.finish(swarm.running(id_)[-1])
    swarm.settle()
    repaired = f"sha256:{'3' * 64}"
    build(swarm, repaired)
    swarm.send(id_, unchanged)
    assert digests(swarm, id_) == {repaired}


def test_changed_options_of_a_volume_are_reported_without_passwords() -> None:
    def mounting(name: str, options: str) -> Change:
        driver = Driver(options={"type": "cifs", "device": "//server/share", "o": options})
        mount = Mount(type="volume", source=name, target="/data", volume_options=VolumeOptions(driver_config=driver))
        return container(mounts=(mount,))

    swarm = ReleasingSwarm(1)
    id_ = swarm.launch(mounting("data", "vers=2,password=first")(service_spec()))
    (warning,) = swarm.send(id_, mounting("data", "vers=3,password=second"))
    assert warning.startswith("volume data: the new options")
    assert [word for word in ("vers=2", "vers=3", "first", "second") if word in warning] == ["vers=2", "vers=3"]
    assert not swarm.send(id_, scaled(2))
    assert not swarm.send(id_, mounting("other", "vers=2"))
