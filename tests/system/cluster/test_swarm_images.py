"""Images without a registry: those of one node run on all, outlive it, and trouble on the way is told and passes."""

from __future__ import annotations

import contextlib
import io
import json
import os
import subprocess
import tarfile

import pytest

from shoal.lab import image
from shoal.lab.swarm import import_image
from tests.system.daemon import running_daemon
from tests.system.lab import running_lab
from tests.system.swarm import get, running, tasks_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# every node asks for newer images
ASKING_REGISTRIES = {"environment": {"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "0"}}


def is_loaded(daemon, name):
    _, sources = daemon.request("POST", "/shoal/distribution/sources", {"Names": [name]})
    return sources[name].get("Loaded")


def archive(filling_bytes=0, mark="one"):
    """Return a tar of a root filesystem with busybox, a file `mark` and one that can't be compressed."""
    content = io.BytesIO(image.busybox_archive())
    with tarfile.open(fileobj=content, mode="a") as tar:
        for name, data in (("mark", mark.encode()), ("filling", os.urandom(filling_bytes))):
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), 0o644
            tar.addfile(member, io.BytesIO(data))
    return content.getvalue()


def create(node, replicas, host=""):
    container = {"Image": "app", "Args": ["sleep", "1000"], "StopGracePeriod": 0}
    placement = {"Constraints": [f"node.hostname=={host}"]} if host else {}
    body = {
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": container, "Placement": placement, "RestartPolicy": {"Delay": 100_000_000}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }
    status, answer = node.request("POST", "/services/create", body)
    assert status == 201, answer
    return answer["ID"]


def errors(node, service):
    return " ".join(task["Status"].get("Err", "") for task in tasks_of(node, service))


def marks(lab, manager, service):
    """Return what the running tasks have in their file `mark`, by node."""
    nodes = {node_id(node): node for node in lab.nodes if node.state != "off"}
    found = {}
    for task in running(manager, service):
        if task["NodeID"] in nodes:
            node = nodes[task["NodeID"]]
            container = task["Status"]["ContainerStatus"]["ContainerID"]
            found[node.name] = node.docker("exec", container, "cat", "/mark", check=False).stdout
    return found


def node_id(node):
    return get(node, "/info")["Swarm"]["NodeID"]


def test_a_stack_keeps_its_image_after_the_node_with_the_tag_is_gone(tmp_path):
    def deploy(*names):
        placement = {"constraints": ["node.role==manager"]}
        service = {
            "image": "app",
            "command": "sleep 1000",
            "stop_grace_period": "0s",
            "deploy": {"placement": placement},
        }
        (file := tmp_path / "compose.yaml").write_text(json.dumps({"services": dict.fromkeys(names, service)}))
        m1.shoal("stack", "deploy", "--detach", "-c", str(file), "shop")

    def await_mark(name, mark):
        service = get(m1, f"/services/shop_{name}")["ID"]
        wait_for(lambda: marks(lab, m1, service) == {"m1": mark}, f"{name} runs the image {mark}", 60)

    with running_lab(managers=1, workers=1) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")
        import_image(m1.client, "app", archive(mark="older"))
        import_image(w1.client, "app", archive())
        w1.docker("tag", "app", "only-on-w1")
        wait_for(lambda: is_loaded(m1, "only-on-w1"), "the swarm knows the image")
        # a further tag doesn't make the older image the newest `app`
        m1.docker("tag", "app", "app:backup")
        deploy("web")
        await_mark("web", "one")
        before = get(m1, "/services/shop_web")["Spec"]

        m1.docker("node", "rm", "--force", "w1")
        deploy("web", "worker")
        assert get(m1, "/services/shop_web")["Spec"] == before
        await_mark("worker", "one")

        import_image(m1.client, "app", archive(mark="two"))
        deploy("web", "worker")
        await_mark("web", "two")


def test_a_prune_or_a_removal_never_takes_a_tag_back_to_an_older_image():
    def load(node, mark):
        import_image(node.client, "app", archive(mark=mark))
        node.docker("tag", "app", f"known-{mark}")
        wait_for(lambda: is_loaded(m1, f"known-{mark}"), "the swarm knows the image")

    with running_lab(managers=1, workers=1) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")
        load(m1, "one")
        for mark, loss in (("two", "image prune --all --force"), ("three", "rmi app")):
            load(w1, mark)
            w1.docker(*loss.split())
            wait_for(lambda: not is_loaded(m1, "app"), "the tag is lost")
            refusal = m1.docker("service", "create", "--detach", "app", check=False).stderr
            assert "no node has the newest image app:latest any more" in refusal
        m1.docker("tag", "app", "app")
        service = create(m1, 1, "w1")
        wait_for(lambda: marks(lab, m1, service) == {"w1": "one"}, "the task runs the older image", 60)


def test_an_image_of_one_node_runs_on_all_and_outlives_it():
    with running_lab(managers=3, workers=2, **ASKING_REGISTRIES) as lab:
        m1, m2, w1 = (lab.node(name) for name in ("m1", "m2", "w1"))
        import_image(m2.client, "app", archive())
        m1.docker(
            "service",
            "create",
            "--detach",
            "--name",
            "all",
            "--mode",
            "global",
            "--stop-grace-period",
            "0s",
            "app",
            "sleep",
            "1000",
        )
        service = get(m1, "/services/all")["ID"]
        wait_for(lambda: len(running(m1, service)) == 5, "a task on every node", 60)
        assert marks(lab, m1, service) == dict.fromkeys(("m1", "m2", "m3", "w1", "w2"), "one")
        assert "app:latest@sha256:" in m1.docker("service", "inspect", "all").stdout, "the digest is pinned"

        # the same name is another image now; an update with it is an ordinary rolling update
        import_image(w1.client, "app", archive(mark="two"))
        m1.docker("service", "update", "--detach", "--image", "app", "all")
        wait_for(lambda: list(marks(lab, m1, service).values()) == ["two"] * 5, "the new image everywhere", 60)
        m1.docker("service", "rm", "all")
        for node in lab.nodes:
            wait_for(lambda node=node: not node.docker("ps", "-aq").stdout, "no containers")
            node.docker("image", "prune", "--all", "--force")

        # a service that runs on one node only; its image is kept on others
        import_image(m2.client, "app", archive(mark="three"))
        service = create(m1, 1, "m2")
        wait_for(lambda: len(running(m1, service)) == 1, "a task", 60)
        others = [node for node in lab.nodes if node.name != "m2"]
        image_id = get(m2, "/images/app/json")["Id"]
        wait_for(lambda: any(node.request("GET", f"/images/{image_id}/json")[0] == 200 for node in others), "a copy")
        for node in others:
            node.docker("image", "prune", "--all", "--force")
        m2.kill()
        m1.docker("service", "update", "--detach", "--constraint-rm", "node.hostname==m2", "web")
        m1.docker("service", "update", "--detach", "--constraint-add", "node.hostname==w1", "web")
        wait_for(lambda: marks(lab, m1, service) == {"w1": "three"}, "the task on another node", 90)


def test_an_image_is_sent_without_the_layers_that_are_there():
    with running_daemon() as source, running_daemon() as target:
        source.import_busybox("base")
        source.docker("create", "--name", "box", "base", "true")
        sent = target.shoal("image", "push", "--from", source.host, "base").stdout.splitlines()
        assert sent[0].endswith(": sending")
        source.docker("commit", "--change", "CMD echo it works", "box", "app:1")
        sent = target.shoal("image", "push", "--from", source.host, "app:1").stdout.splitlines()
        assert [line.partition(": ")[2] for line in sent[:2]] == ["already exists", "sending"]
        assert sent[2:] == ["app:1 can be used in the swarm"]
        assert target.docker("run", "--rm", "app:1").stdout == "it works\n"
        refused = target.shoal("image", "push", "--from", source.host, "nosuch", check=False)
        assert "nosuch:latest" in refused.stderr
        refused = target.shoal("image", "push", "--from", target.host, "app", check=False)
        assert "both source and target" in refused.stderr


@pytest.mark.logs_errors("images is full")
def test_trouble_on_the_way_is_told_and_passes():
    with running_lab(managers=1, workers=1, **ASKING_REGISTRIES) as lab, contextlib.ExitStack() as mounts:
        m1, w1 = lab.node("m1"), lab.node("w1")
        w1.stop()
        images = str(w1.data_root / "images")
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=24m", "small", images], check=True)
        mounts.callback(subprocess.run, ["umount", "--lazy", images], check=True)
        w1.start()

        # a broken layer
        import_image(m1.client, "app", archive(16 << 20))
        blobs = sorted((m1.data_root / "images" / "blobs" / "sha256").iterdir(), key=lambda path: path.stat().st_size)
        content = blobs[-1].read_bytes()
        blobs[-1].write_bytes(bytes(len(content)))
        service = create(m1, 1, "w1")
        wait_for(lambda: "layer verification failed" in errors(m1, service), "the reason", 60)
        # not in place: the worker may be reading it
        repaired = blobs[-1].with_name("repaired")
        repaired.write_bytes(content)
        repaired.replace(blobs[-1])

        # too little room for the layer and its content
        wait_for(lambda: "no space left on device" in errors(m1, service), "the reason", 60)
        wait_for(lambda: not list((w1.data_root / "images" / "downloads").iterdir()), "nothing partial left")
        subprocess.run(["mount", "-o", "remount,size=400m", images], check=True)
        wait_for(lambda: len(running(m1, service)) == 1, "the task", 60)
        m1.docker("service", "rm", "web")
        wait_for(lambda: not w1.docker("ps", "-aq").stdout, "no containers")

        # a transfer that is interrupted goes on where it stopped
        import_image(m1.client, "app", archive(128 << 20))
        service = create(m1, 1, "w1")
        downloads = w1.data_root / "images" / "downloads"
        wait_for(lambda: any(path.stat().st_size for path in downloads.iterdir()), "a beginning", 30)
        m1.kill_daemon()
        m1.start()
        wait_for(lambda: len(running(m1, service)) == 1, "the task", 60)
