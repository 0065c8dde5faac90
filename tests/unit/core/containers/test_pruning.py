"""What a prune leaves to the swarm, and the space that `system df` promises."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.core.pruning.protected import (
    image_references,
    image_spaces,
    is_released,
    volumes_of_tasks,
)
from shoal.model.base import replace
from shoal.model.containers.container import (
    TASK_ID_LABEL,
    Container,
    ContainerConfig,
    ContainerState,
    ImageParts,
)
from shoal.model.containers.spec import Mount, PlatformImage, PullOptions
from shoal.model.containers.standalone import StandaloneConfig
from shoal.model.objects import NodeDescription, Revision, Task, TaskStatus
from shoal.model.states import TaskState
from tests.doubles.swarm import service_spec

DIGEST, OTHER_DIGEST = f"sha256:{'1' * 64}", f"sha256:{'2' * 64}"
RUNNING, SHUTDOWN, FAILED = TaskState.RUNNING, TaskState.SHUTDOWN, TaskState.FAILED


def spec(image="app:1", digest="", mounts=()):
    made = service_spec(image=image)
    options = PullOptions(images=(PlatformImage(platform="linux/amd64", digest=digest),)) if digest else None
    container = replace(made.task_template.container_spec, pull_options=options, mounts=mounts)
    return replace(made, task_template=replace(made.task_template, container_spec=container))


def history(*entries):
    """Return tasks of one service from pairs of a spec and a state, oldest first."""
    return {
        f"t{number}": (
            Task(id=f"t{number}", service_id="s", spec_version=number, slot=2, status=TaskStatus(state=state)),
            Revision(id=f"s.{number}", service_id="s", spec_version=number, spec=each),
        )
        for number, (each, state) in enumerate(entries, 1)
    }


@pytest.mark.parametrize(
    ("standalone", "state", "released"),
    [
        (None, SHUTDOWN, True),
        (None, TaskState.READY, False),
        (None, RUNNING, False),
        (StandaloneConfig(), RUNNING, True),
    ],
)
def test_the_container_of_a_task_goes_once_the_task_has_ended(standalone, state, released) -> None:
    config = ContainerConfig(name="c", image="i", labels={TASK_ID_LABEL: "t1"}, standalone_config=standalone)
    container = Container(id="c", config=config, image_id="i", created_at_ns=1, state=ContainerState(status="exited"))
    assert is_released(container, history((spec(), state))) == released


def test_a_task_that_has_ended_protects_its_named_volumes() -> None:
    sources = (("volume", "db-{{.Task.Slot}}"), ("volume", ""), ("bind", "/srv"), ("volume", "{{.Broken}}"))
    mounts = tuple(Mount(type=kind, source=source, target="/m") for kind, source in sources)
    assert volumes_of_tasks(history((spec(mounts=mounts), FAILED)), NodeDescription()) == {"db-2"}


def test_images_of_the_swarm_are_found_by_digest() -> None:
    own, also_in_registry = spec(digest=DIGEST), spec("example.com/app:1", DIGEST)
    assert image_references(own) == (f"docker.io/library/app@{DIGEST}",)
    assert image_references(also_in_registry) == (f"example.com/app@{DIGEST}", "example.com/app:1")


@given(
    st.dictionaries(st.sampled_from("ABCD"), st.frozensets(st.sampled_from("abcde"))), st.sets(st.sampled_from("ABCD"))
)
def test_what_clients_compute_as_reclaimable_is_what_no_kept_image_has(of_images, kept) -> None:
    sizes = {part: 10**power for power, part in enumerate("abcde")}
    spaces = image_spaces(ImageParts(sizes_bytes=sizes, of_images=of_images), kept)
    staying = {part for image_id in kept & of_images.keys() for part in of_images[image_id]}
    counted = sum(spaces[each].size_bytes - spaces[each].shared_bytes for each in kept & of_images.keys())
    assert counted == sum(sizes[part] for part in staying)
