"""A registry login goes only to its registry, whichever way a service gets another image."""

import base64
import json

import pytest

from shoal.language.registry_auth import auth_for_image
from shoal.manager.control.service_images import auth_of
from shoal.manager.control.service_plans import ServiceUpdate, rolled_back_to, updated_service
from shoal.model.containers.spec import PullOptions
from tests.doubles.releasing import ReleasingSwarm, container, container_of, forced, unchanged
from tests.doubles.swarm import service_spec


def login(**fields):
    return base64.urlsafe_b64encode(json.dumps({"username": "team", "password": "secret", **fields}).encode()).decode()


def stored(service):
    return (container_of(service.spec).pull_options or PullOptions()).registry_auth


def logged_in():
    swarm = ReleasingSwarm(1)
    web = swarm.launch(service_spec(image="ours.test/app:1"))
    # clients need not name the registry
    swarm.send(web, unchanged, token=login())
    swarm.pass_seconds(60)
    return swarm, web


@pytest.mark.parametrize("image", ["other.test/app", "ours.test:5000/app", "ours.test.other.test/app", "ours/app"])
def test_an_update_to_another_registry_drops_the_login_and_a_rollback_brings_it_back(image):
    swarm, web = logged_in()
    (warning,) = swarm.send(web, container(image=image))
    assert "--with-registry-auth" in warning
    assert not stored(swarm.service(web))
    swarm.go_back(web)
    assert stored(swarm.service(web)) == login()


def test_an_update_within_the_registry_keeps_it():
    swarm, web = logged_in()
    assert not swarm.send(web, container(image="ours.test/another:2"))
    assert stored(swarm.service(web)) == login()


@pytest.mark.parametrize(("image", "expected"), [("other.test/app", ""), ("ours.test/app:3", login())])
def test_the_login_of_the_previous_spec_is_only_for_the_registry_of_that_spec(image, expected):
    swarm, web = logged_in()
    swarm.send(web, container(image="other.test/app"))
    service = swarm.service(web)
    update = ServiceUpdate(version=0, spec=container(image=image)(service.spec), registry_auth_from="previous-spec")
    assert stored(updated_service(swarm.view, service, update, swarm.now_ns)) == expected


def test_a_rollback_takes_no_login_to_an_earlier_registry():
    swarm, web = logged_in()
    swarm.send(web, container(image="other.test/app"), token=login(password="other"))
    assert not stored(rolled_back_to(swarm.view, swarm.service(web), 1, swarm.now_ns))


def test_a_login_that_an_earlier_release_has_misplaced_is_not_used_and_goes_with_the_next_update():
    swarm, options = ReleasingSwarm(1), PullOptions(registry_auth=login(serveraddress="ours.test"))
    web = swarm.create(container(pull_options=options)(service_spec(image="other.test/app")))
    assert not auth_of(swarm.service(web).spec)
    swarm.send(web, forced)
    assert not stored(swarm.service(web))


@pytest.mark.parametrize(
    ("address", "image", "is_sent"),
    [
        ("https://index.docker.io/v1/", "team/app", True),
        ("registry-1.docker.io", "docker.io/team/app", True),
        ("https://Ours.test:443/v2/", "ours.test/app", True),
        ("[::1]:5000", "[::1]:5000/app", True),
        (None, "ours.test/app", True),
        ("ours.test", "app", False),
        ("ours.test", "ours.test:5000/app", False),
        ("ours.test", "no name", False),
        ("https://index.docker.io/v1/", "ours.test/app", False),
    ],
)
def test_the_ways_to_name_a_registry(address, image, is_sent):
    assert bool(auth_for_image(login(ServerAddress=address), image)) == is_sent
