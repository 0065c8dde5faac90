"""Devices by name: files of the Container Device Interface, and what they add to an OCI spec."""

import json
from pathlib import Path

import pytest

from shoal.engine.runtime.cdi import device_names, find_named_devices
from shoal.engine.runtime.device_edits import add_edits
from shoal.errors import InvalidArgument

NVIDIA = """
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
- name: "0"
  containerEdits:
    deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null, permissions: rw}]
- name: all
  containerEdits:
    deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null}, {path: /dev/gpu1, type: c, major: 195, minor: 1}]
    additionalGids: [44]
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  hooks: [{hookName: createContainer, path: /usr/bin/nvidia-cdi-hook, args: [nvidia-cdi-hook, update-ldcache]}]
  mounts:
  - {hostPath: /usr/lib/libcuda.so, containerPath: /usr/lib/libcuda.so, options: [ro, nosuid, nodev, rbind]}
"""


@pytest.fixture
def directories(tmp_path):
    found = tmp_path / "etc", tmp_path / "run"
    for each in found:
        each.mkdir()
    (found[0] / "nvidia.yaml").write_text(NVIDIA)
    return tuple(map(str, found))


def spec(**more):
    process = {"env": ["PATH=/bin", "NVIDIA_VISIBLE_DEVICES=all"], "user": {"uid": 0, "additionalGids": [0]}}
    mounts = [{"destination": "/usr/lib/libcuda.so", "source": "/mine"}, {"destination": "/data", "source": "/d"}]
    return {"process": process, "mounts": mounts, "linux": {}, **more}


def test_json_with_tabs_and_a_missing_gpu(tmp_path):
    text = '{"cdiVersion": "0.5.0",\n\t"kind": "a.com/b",\n\t"devices": [\n\t\t{"name": "c"}]}'
    (tmp_path / "made.json").write_text(text)
    assert device_names([str(tmp_path)]) == ("a.com/b=c",)
    with pytest.raises(InvalidArgument, match=r"no file in /nosuch describes a GPU.*--output=/nosuch/nvidia\.yaml"):
        find_named_devices(["gpu=all"], ["/nosuch"])
    with pytest.raises(InvalidArgument, match="CDI is turned off"):
        find_named_devices(["gpu=all"], [])


def test_a_device_brings_its_nodes_and_what_its_file_says_of_all(directories):
    found = find_named_devices(["gpu=all"], directories)
    assert [(node.path, node.major, node.minor, node.permissions) for node in found.nodes] == [
        ("/dev/gpu0", 1, 3, "rwm"),
        ("/dev/gpu1", 195, 1, "rwm"),
    ]
    made = add_edits(spec(), found.edits)
    assert made["process"]["env"] == ["PATH=/bin", "NVIDIA_VISIBLE_DEVICES=void"]
    assert made["process"]["user"] == {"uid": 0, "additionalGids": [0, 44]}
    assert [mount["source"] for mount in made["mounts"]] == ["/d", "/usr/lib/libcuda.so"]
    hook = {"path": "/usr/bin/nvidia-cdi-hook", "args": ["nvidia-cdi-hook", "update-ldcache"], "env": []}
    assert made["hooks"] == {"createContainer": [hook]}


def test_what_two_devices_have_in_common_is_added_once(directories):
    found = find_named_devices(["nvidia.com/gpu=0", "nvidia.com/gpu=all"], directories)
    assert len(add_edits(spec(), found.edits)["hooks"]["createContainer"]) == 1


def test_a_later_directory_replaces_a_device(directories):
    device = {"name": "0", "containerEdits": {"env": ["WHICH=new"]}}
    Path(directories[1], "new.json").write_text(json.dumps({"kind": "nvidia.com/gpu", "devices": [device]}))
    Path(directories[1], "broken.yaml").write_text("kind: [")
    Path(directories[1], "odd.yaml").write_text("kind: 5")
    assert device_names(directories) == ("nvidia.com/gpu=0", "nvidia.com/gpu=all")
    assert "WHICH=new" in add_edits(spec(), find_named_devices(["gpu=0"], directories).edits)["process"]["env"]


def test_a_missing_device_is_an_error_that_says_what_there_is(directories):
    with pytest.raises(InvalidArgument, match=r"unresolvable CDI devices gpu=7: this node has nvidia\.com/gpu=0, "):
        find_named_devices(["gpu=7"], directories)
    with pytest.raises(InvalidArgument, match="/dev/missing"):
        Path(directories[0], "x.json").write_text(
            json.dumps(
                {
                    "kind": "x.com/y",
                    "devices": [{"name": "z", "containerEdits": {"deviceNodes": [{"path": "/dev/missing"}]}}],
                }
            )
        )
        find_named_devices(["x.com/y=z"], directories)
