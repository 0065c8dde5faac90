"""Anonymous volumes and the files of images, on real disks."""

import functools
import itertools
import json
import uuid

import pytest

from tests.system.lab import running_lab
from tests.system.releases import PREVIOUS, all_are_well, shoal_of, source_of, upgrade
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SAVES_AT_ITS_END = "trap 'echo saved >>/data/dump; exit' TERM; sleep 1d & wait"
QUICKLY = {"update_config": {"monitor": "1s"}}


@pytest.fixture(scope="module")
def node():
    with running_lab(managers=1, workers=0) as lab:
        yield lab.node("m1")


@pytest.fixture
def deploy(node, tmp_path):
    def run(stack, *, fails=False, **services):
        services = {name: {"restart": "always", "deploy": QUICKLY} | each for name, each in services.items()}
        (file := tmp_path / "compose.json").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
        done = node.shoal("deploy", "-c", str(file), "--resolve-image", "never", stack, check=False)
        assert bool(done.returncode) == fails, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def build(node, image, script, *changes):
    name = uuid.uuid4().hex
    node.docker("run", "--name", name, "busybox", "sh", "-c", script)
    node.docker("commit", *(f"--change={each}" for each in changes), name, image)
    return image


def read(node, service, *paths):
    return node.shoal("exec", service, "cat", *paths).stdout.split()


def test_what_redis_saves_at_its_end_outlasts_an_update_its_stack_and_a_name(node, deploy):
    queue = {"image": build(node, "redis:8", "mkdir -m 700 /data"), "command": ["sh", "-c", SAVES_AT_ITS_END]}
    deploy("shop", queue=queue)
    deploy("shop", queue=queue | {"environment": ["RELEASE=2"]})
    assert read(node, "shop_queue", "/data/dump") == ["saved"]
    node.shoal("stack", "rm", "--wait", "shop")
    node.docker("volume", "prune", "--force")
    deploy("shop", queue=queue)
    assert read(node, "shop_queue", "/data/dump") == ["saved"] * 2
    assert "Needs a person" not in deploy("shop", queue=queue | {"volumes": ["data:/data"]})
    assert read(node, "shop_queue", "/data/dump") == ["saved"] * 3
    assert node.shoal("exec", "shop_queue", "stat", "-c", "%a", "/data").stdout.strip() == "700"
    node.shoal("status")
    node.shoal("stack", "rm", "--volumes", "--force", "shop")
    assert node.docker("volume", "ls", "--quiet", "--filter", "label=com.docker.stack.namespace=shop").stdout == ""


def test_an_untouched_anonymous_volume_hides_no_image(node, deploy):
    for release in ("1", "2"):
        image = build(node, f"site:{release}", f"mkdir /w; echo {release} >/w/page", "VOLUME /w")
        deploy("site", web={"image": image, "command": "sleep 1d", "init": True})
        assert read(node, "site_web", "/w/page") == [release]


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_a_volume_has_the_files_of_the_release_that_serves(node, deploy, order):
    stack = order.replace("-", "")

    def release(number, command="sleep 1d"):
        files = f"mkdir -p /w/css /w/own; for f in page css/{number} own/page; do echo {number} >/w/$f; done"
        settings = {"update_config": {"monitor": "2s", "order": order}, "replicas": 2}
        app = {"image": build(node, f"{stack}:{number}", files), "command": command, "init": True, "deploy": settings}
        web = {"image": "busybox", "command": "sleep 1d", "init": True, "volumes": ["data:/www:ro"]}
        return {"app": app | {"volumes": ["data:/w"]}, "web": web | {"depends_on": ["app"]}}

    def await_files(number):
        look = ("exec", f"{stack}_web", "sh", "-c", f"cat /www/page /www/css/{number} /www/own/page")
        wait_for(lambda: node.shoal(*look).stdout.split() == [number, number, "own"], f"the files of release {number}")

    deploy(stack, **release("1"))
    node.shoal("exec", f"{stack}_app.1", "sh", "-c", "touch /w/sitemap; echo own >/w/own/page")
    assert "hides the new image's files in /w, such as 'own/page'" in deploy(stack, **release("2"))
    await_files("2")
    node.shoal("service", "rollback", f"{stack}_app")
    await_files("1")
    deploy(stack, fails=True, **release("3", "false"))
    await_files("1")


def test_a_snapshot_is_found_under_a_new_name_and_follows_a_later_image(node, deploy, tmp_path):
    (tmp_path / "repository").mkdir()
    (secret := tmp_path / "backups.env").write_text(f"RESTIC_REPOSITORY={tmp_path}/repository\nRESTIC_PASSWORD=x\n")
    node.docker("secret", "create", "backups", str(secret))
    for release in "12":
        build(node, f"blog:{release}", f"mkdir -p /w/css /w/up; echo {release} >/w/css/page", "VOLUME /w")
    settings = QUICKLY | {"labels": {"shoal.backup.repository": "backups"}}
    web = {"image": "blog:1", "command": "sleep 1d", "init": True, "deploy": settings}
    deploy("blog", web=web)
    node.shoal("exec", "blog_web", "sh", "-c", "echo photo >/w/up/one")

    def kept():
        listed = node.request("GET", "/shoal/volumes")[1]
        return next((each["Name"] for each in listed if "blog_web" in each["Services"]), None)

    node.shoal("volume", "backup", wait_for(kept, "the volume is data"), timeout=300)
    deploy("blog", web=web | {"volumes": ["data:/w"]})
    node.shoal("exec", "blog_web", "rm", "/w/up/one")
    node.shoal("volume", "restore", "blog_data", timeout=300)
    node.shoal("volume", "backup", "blog_data", timeout=300)
    deploy("blog", web=web | {"image": "blog:2", "volumes": ["data:/w"]})
    node.shoal("volume", "restore", "blog_data", timeout=300)
    assert read(node, "blog_web", "/w/css/page", "/w/up/one") == ["2", "photo"]


def test_an_upgrade_restarts_no_task_and_keeps_what_the_predecessor_has_started(tmp_path):
    old = source_of(PREVIOUS, tmp_path)
    with running_lab(1, 1, environment={"PYTHONPATH": str(old)}) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")

        def deploy(release, shoal=m1.shoal):
            server = {"image": f"app:{release}", "command": "sleep 1d", "init": True, "restart": "always"}
            services = {"queue": server | {"volumes": ["data:/w"], "deploy": QUICKLY}}
            (file := tmp_path / "compose.json").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
            shoal("stack", "deploy", "--wait", "-c", str(file), "--resolve-image", "never", "shop")

        def tasks():
            return m1.docker("service", "ps", "--quiet", "shop_queue").stdout

        for host, release in itertools.product((m1, w1), "12"):
            build(host, f"app:{release}", f"mkdir /w; echo {release} >/w/page", "VOLUME /data")
        deploy("1", functools.partial(shoal_of, old, m1))
        m1.shoal("exec", "shop_queue", "sh", "-c", "echo order >/data/jobs")
        before = tasks()
        for host in (w1, m1):
            upgrade(lab, host)
            wait_for(lambda: all_are_well(m1), "all nodes are ready")
        wait_for(lambda: len(m1.shoal("volume", "ls", "--swarm", "--quiet").stdout.split()) == 2, "it is recorded")
        deploy("1")
        assert tasks() == before
        deploy("2")
        assert read(m1, "shop_queue", "/w/page") == ["2"]
        m1.shoal("stack", "rm", "--wait", "shop")
        deploy("2")
        assert read(m1, "shop_queue", "/data/jobs", "/w/page") == ["order", "2"]


@pytest.mark.parametrize("stack", ["pair", "grown"])
def test_each_replica_keeps_its_anonymous_volume_and_gets_the_new_images_files(node, deploy, stack):
    def in_replicas(script):
        return [node.shoal("exec", f"{stack}_web.{slot}", "sh", "-c", script).stdout.split() for slot in (1, 2)]

    for release in "12":
        image = build(node, f"{stack}:{release}", f"mkdir /w; echo {release} >/w/page", "VOLUME /w")
        web = {"image": image, "command": "sleep 1d", "init": True, "deploy": QUICKLY}
        if (stack, release) == ("grown", "1"):
            deploy(stack, web=web)
            node.shoal("exec", "grown_web", "touch", "/w/upload")
            wait_for(lambda: "grown_web" in node.shoal("volume", "ls", "--swarm").stdout, "the volume is data")
        deploy(stack, web=web | {"deploy": QUICKLY | {"replicas": 2}})
        if release == "1":
            uploads = in_replicas("hostname | tee /w/upload")
    assert in_replicas("cat /w/page /w/upload") == [["2", *each] for each in uploads]
