"""The keys of Compose 5.6 and 5.7 work, or are refused with what to use instead."""

import pytest

from shoal.errors import InvalidArgument
from tests.unit.compose.files import Files


def stack(text):
    return Files({"compose.yaml": text}).stack()


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ("{services: {a: {image: a}}, jobs: {b: {image: b}}}", "jobs aren't available: .* shoal.schedule"),
        ("services: {a: {image: a, umask: '0027'}}", "umask isn't available .*umask 027 && exec"),
        ("services: {a: {image: a, pre_start: [{command: b, volumes: [/c]}]}}", "volumes isn't available for a step"),
    ],
)
def test_what_is_unavailable_names_its_alternative(text, remedy):
    with pytest.raises(InvalidArgument, match=remedy):
        stack(text)


def test_the_usual_umask_is_accepted():
    stack("services: {a: {image: a, umask: '0022'}}")


@pytest.mark.parametrize(("value", "aliases"), [("false", ["shop"]), ("true", ["shop", "a"])])
def test_a_network_may_lack_the_name_of_a_service(value, aliases):
    networks = f"{{default: {{aliases: [shop], use_service_name_alias: {value}}}}}"
    (spec,) = stack(f"services: {{a: {{image: a, networks: {networks}}}}}").services.values()
    assert spec["TaskTemplate"]["Networks"][0]["Aliases"] == aliases
