"""The platforms that a service gets from its image."""

from shoal.cli.services.sending import placement_platforms, with_platforms


def test_platforms_are_written_as_the_docker_command_does() -> None:
    listed = [{"os": "linux", "architecture": name} for name in ("amd64", "arm", "arm", "unknown")]
    assert placement_platforms(listed) == ({"Architecture": "amd64", "OS": "linux"}, {"OS": "linux"})
    assert placement_platforms([*listed, {"os": "", "architecture": ""}]) == ()


def test_the_platforms_of_an_earlier_image_are_dropped() -> None:
    template = {"Placement": {"Platforms": [{"OS": "linux"}], "MaxReplicas": 1}}
    assert with_platforms(template, ()) == {"Placement": {"MaxReplicas": 1}}
    assert with_platforms({}, ()) == {}
