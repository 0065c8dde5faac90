"""The settings of an image that `docker commit` makes."""

from shoal.core.containers.volume import with_names
from shoal.core.images.commit_settings import merged_settings, settings_of_container, settings_of_request
from shoal.language.golang_json import decode_value
from shoal.model.containers.requests import ContainerRequest
from tests.unit.core.standalone.test_containers import asked

IMAGE = {"Cmd": ["nginx"], "Entrypoint": ["/init"], "Env": ["A=1", "B=2"], "Labels": {"a": "1"}, "User": "www"}


def test_a_container_without_settings_leaves_those_of_its_image() -> None:
    assert settings_of_container(IMAGE, asked()) == IMAGE


def test_the_settings_of_a_container_are_added() -> None:
    config = asked(
        {"Binds": ["named:/named", "/anonymous"]}, Cmd=["sh"], Env=["B=3"], Labels={"b": "2"}, ExposedPorts={"80": {}}
    )
    assert settings_of_container(IMAGE, with_names(config, (), lambda: "random")) == IMAGE | {
        "Cmd": ["sh"],
        "Env": ["A=1", "B=3"],
        "Labels": {"a": "1", "b": "2"},
        "ExposedPorts": {"80/tcp": {}},
        "Volumes": {"/anonymous": {}},
    }


def test_a_health_check_is_kept() -> None:
    image = {"Healthcheck": {"Test": ["CMD", "old"], "Retries": 5}}
    found = settings_of_container(image, asked(Healthcheck={"Test": ["CMD", "new"]}))
    assert found["Healthcheck"] == {"Test": ("CMD", "new"), "Retries": 5}


def test_another_entry_point_does_not_get_the_command_of_the_image() -> None:
    found = settings_of_container(IMAGE, asked(Entrypoint=["/other"]))
    assert (found["Entrypoint"], found["Cmd"]) == (["/other"], None)


def test_a_request_overrides_only_what_it_sets() -> None:
    def committed(**body):
        return merged_settings(IMAGE, settings_of_request(decode_value(body, ContainerRequest)))

    assert committed() == IMAGE
    found = committed(Cmd="sh", Healthcheck={"Test": ["NONE"]})
    assert found == IMAGE | {"Cmd": ["sh"], "Healthcheck": {"Test": ("NONE",)}}


def test_an_image_without_variables_gets_some() -> None:
    assert merged_settings({}, {"Env": ["A=1"]}) == {"Env": ["A=1"]}
