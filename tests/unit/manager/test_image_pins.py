"""A release that runs again has the image that it had, wherever its tag points by now."""

from __future__ import annotations

import pytest

from shoal.core.images.pins import pin_for, pins_of, references_for
from shoal.core.pruning.protected import image_references
from shoal.manager.control.service_images import auth_of
from shoal.manager.control.service_plans import rolled_back_to
from shoal.manager.images.needed import images_to_keep
from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.containers.container import ImageRecord
from shoal.model.containers.spec import ImagePin
from tests.doubles.releasing import container, forced, scaled, unchanged
from tests.doubles.swarm import service_spec
from tests.unit.core.orchestrate.test_awaited_ports import release, site

DIGEST = "sha256:" + "d" * 64
FIRST, SECOND = (ImagePin(machine="x86_64", id="sha256:" + each * 64) for each in "12")


def report(swarm, id_, image):
    fresh = (task for task in swarm.running(id_) if task.status.image is None)
    swarm.apply(*(PatchTask(id=task.id, status=replace(task.status, image=image)) for task in fresh))


def with_moved_tag():
    swarm, id_ = site(1, nodes=1)
    report(swarm, id_, FIRST)
    swarm.send(id_, forced)
    swarm.pass_seconds(60)
    report(swarm, id_, SECOND)
    return swarm, id_


def test_a_rollback_is_pinned_until_the_next_release():
    swarm, id_ = with_moved_tag()
    for _ in range(6):
        swarm.finish(swarm.running(id_)[0])
        swarm.pass_seconds(20)
    assert FIRST not in [task.status.image for task in swarm.tasks(id_)]
    assert pins_of(rolled_back_to(swarm.view, swarm.service(id_), 1, swarm.now_ns).spec) == (FIRST,)
    swarm.go_back(id_)
    for change, pins in [(unchanged, (FIRST,)), (scaled(2), (FIRST,)), (forced, ())]:
        warnings = swarm.send(id_, change)
        assert any("current image of its tag again" in each for each in warnings) == (not pins)
        assert pins_of(swarm.service(id_).spec) == pins


def test_an_automatic_rollback_is_pinned_and_replaces_no_sound_task():
    swarm, id_ = site(1, failure_action="rollback")
    report(swarm, id_, FIRST)
    release(swarm, id_, "deaf")
    assert pins_of(swarm.service(id_).spec) == (FIRST,)
    assert [task.spec_version for task in swarm.running(id_)] == [1]


def test_a_prune_keeps_the_image_that_has_lost_its_tag():
    swarm, id_ = with_moved_tag()
    assert FIRST.id in image_references(swarm.target(id_))
    assert FIRST.id in images_to_keep(swarm.view).essential


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_restart_is_pinned_only_if_its_release_is_outdated(is_paused):
    swarm, id_ = site(1)
    report(swarm, id_, FIRST)
    if is_paused:
        release(swarm, id_, "deaf")
    swarm.finish(swarm.running(id_)[0])
    swarm.pass_seconds(20)
    assert [(task.known_images, task.is_pinned) for task in swarm.running(id_)] == [((FIRST,), is_paused)]


@pytest.mark.parametrize("failure_action", ["pause", "rollback"])
@pytest.mark.parametrize(("image", "token"), [("deaf", "second"), ("other.test/deaf", "first")])
def test_a_rollback_has_the_newest_token_for_its_own_registry(failure_action, image, token):
    swarm, id_ = site(1, failure_action=failure_action)
    swarm.listening[image] = ()
    swarm.send(id_, unchanged, token="first")
    swarm.send(id_, container(image=image), token="second")
    swarm.pass_seconds(700)
    if failure_action == "pause":
        swarm.go_back(id_)
    assert auth_of(swarm.service(id_).spec) == token


def test_a_pin_has_the_digest_of_its_own_repository_which_serves_other_machines_too():
    image = ImageRecord(id=FIRST.id, digests=(f"other@{SECOND.id}", f"app@{DIGEST}"))
    pin = pin_for(service_spec(image="app"), image, "x86_64")
    assert references_for("app", [pin], "x86_64") == (FIRST.id, f"docker.io/library/app@{DIGEST}")
    assert references_for("app", [pin], "aarch64") == ("", f"docker.io/library/app@{DIGEST}")
    assert pin_for(service_spec(image=f"app@{DIGEST}"), image, "x86_64") is None
