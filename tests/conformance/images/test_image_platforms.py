"""What the clients make of an image's platforms and dates, with a real registry."""

from __future__ import annotations

import json

import pytest

from tests.system.registry import ImageDirectory, layer_tar, registry

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def address(daemon, tmp_path_factory):
    directory = tmp_path_factory.mktemp("registry")
    with registry(directory, netns=daemon.netns) as found:
        images = ImageDirectory(directory / "images")

        def image(architecture):
            made = images.image(
                [(layer_tar(("a", b"")), "gzip")], architecture=architecture, created="0001-01-01T00:00:00Z"
            )
            return made | {"platform": {"os": "linux", "architecture": architecture}}

        images.push(images.index(image("s390x"), image("riscv64")), f"{found}/many:1", netns=daemon.netns)
        images.push(image("ppc64le"), f"{found}/one:1", netns=daemon.netns)
        yield found


def test_an_image_of_the_year_one_is_listed(docker, address):
    docker("pull", f"{address}/one:1")
    assert f"{address}/one" in docker("images")


def test_services_get_the_platforms_of_their_images(daemon, docker, address, tmp_path):
    def architectures(service):
        placement = json.loads(docker("service", "inspect", service, "-f", "{{json .Spec.TaskTemplate.Placement}}"))
        return [each["Architecture"] for each in placement["Platforms"]]

    daemon.shoal("service", "create", "--detach", "--name", "it", f"{address}/many:1")
    assert architectures("it") == ["s390x", "riscv64"]
    digest = daemon.request("GET", f"/distribution/{address}/one:1/json")[1]["Descriptor"]["digest"]
    daemon.shoal("service", "update", "--detach", "--image", f"{address}/one@{digest}", "it")
    assert architectures("it") == ["ppc64le"]
    file, service = tmp_path / "stack.yml", {"image": f"{address}/many:1"}
    file.write_text(json.dumps({"services": {"any": service, "told": service | {"platform": "linux/riscv64"}}}))
    for resolve in ("always", "never"):
        daemon.shoal("stack", "deploy", "--detach=true", "--resolve-image", resolve, "-c", str(file), "app")
        assert (architectures("app_any"), architectures("app_told")) == (["s390x", "riscv64"], ["riscv64"])
