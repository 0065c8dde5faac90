"""The production tutorial on two hosts of a cloud, whose swarm gets standby copies unasked. Then one host is lost.

The hosts have no way out, so BuildKit and the images are stand-ins, and the certificate comes from the swarm's own
authority. The bucket is a real S3 server on this machine.
"""

from __future__ import annotations

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doubles import buildkit
from tests.hosts.image import cloud_image
from tests.hosts.laptop import laptop_for
from tests.hosts.machine import Machine, on_both, two_on_a_wire
from tests.hosts.test_cloud_image import USE_SMALL_BUILDKIT, ask_site
from tests.hosts.unpacked_bundle import MOUNT, disk_with_bundle
from tests.system.backups.storage import RCLONE, needs_storage
from tests.system.fleet.tutorial import run_tutorial, tutorial_script
from tests.system.free_ports import free_ports
from tests.system.status import webhook_receiver
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.hosts, needs_storage]

PATIENCE_SECONDS = 1200
SQL = "shoal exec shop_db psql -U postgres -Atc"


@contextlib.contextmanager
def s3_server(directory: Path) -> Iterator[int]:
    """Yield its port on this machine's loopback."""
    (port,) = free_ports(1)
    (directory / "backups").mkdir(parents=True)
    words = [RCLONE, "serve", "s3", directory, f"--addr=127.0.0.1:{port}", "--config="]

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(words) as server:
        try:
            wait_for(listens, "the S3 server listens", 120)
            yield port
        finally:
            server.kill()


def prepare(machine: Machine, s3_port: int) -> None:
    machine.run("cloud-init status --wait || true")
    machine.run(MOUNT)
    machine.send(Path(buildkit.__file__), "/srv/buildkit.py")
    machine.send(Path(webhook_receiver.__file__), "/srv/receiver.py")
    machine.run(USE_SMALL_BUILDKIT)
    machine.run("systemd-run python3 /srv/receiver.py /srv")
    machine.offer(s3_port)


def follow_the_tutorial(manager: Machine, worker: Machine, s3_port: int, folder: Path) -> None:
    values = f"A=one B=two LOGIN=ubuntu BUCKET=s3:http://127.0.0.1:{s3_port}/backups"
    script = tutorial_script(values, f"127.0.0.1:{worker.port_of(443)}")
    # of two managers, neither could be lost
    script = script.replace("--manager $LOGIN@$B --manager $LOGIN@$C", "--worker $LOGIN@$B")
    script = script.replace(",ssh://$LOGIN@$B,ssh://$LOGIN@$C", "")
    run_tutorial(script, laptop_for(folder, manager, worker), folder)


def await_standby_copy(manager: Machine, volume: str) -> None:
    """Wait for a copy that has all that was written until now."""
    moment = manager.run("date -u +%FT%T").strip()
    times = f"shoal volume backups --format '{{{{.Time}}}}' {volume} | tr ' ' T"
    manager.wait_for(f"{times} | awk '$1 > \"{moment}\"' | grep .", f"{volume} is copied", PATIENCE_SECONDS)


def test_the_shop_of_the_tutorial_outlives_the_host_with_its_data(tmp_path: Path) -> None:
    images, bundle = (cloud_image(), cloud_image()), disk_with_bundle(tmp_path)
    with s3_server(tmp_path / "s3") as s3_port, two_on_a_wire(images, (443,), bundle) as (manager, worker):
        on_both((manager, worker), lambda machine: prepare(machine, s3_port))
        follow_the_tutorial(manager, worker, s3_port, tmp_path)

        manager.run("shoal node drain --wait one; shoal node update --availability active one")
        manager.run("shoal exec shop_web sh -c 'echo photo >/www/uploads/index.html'")
        manager.wait_for(f"{SQL} \"insert into orders values ('kettle')\"", "an order is taken", PATIENCE_SECONDS)
        for volume in ("shop_data", "shop_uploads"):
            await_standby_copy(manager, volume)

        worker.close()
        manager.wait_for("shoal node ls | grep 'two .*Down'", "the worker is down", PATIENCE_SECONDS)
        manager.run("shoal node failover --accept-losses two")
        orders = manager.wait_for(f"{SQL} 'select * from orders'", "the database answers", PATIENCE_SECONDS)
        assert set(orders.split()) == {"teapot", "kettle"}
        wait_for(lambda: ask_site(manager) == "Welcome\n", "the site is back", PATIENCE_SECONDS)
        assert manager.run("shoal exec shop_web cat /www/uploads/index.html") == "photo\n"
