"""The first deployment."""

from __future__ import annotations

import shlex

from tests.system.chaos.operator import Operator
from tests.system.chaos.witness.visitor import AUTHORITY
from tests.system.debian_images import SEARCH_PATH, SETTINGS

IMAGES = ("nginx:1.28", "python:3.13", "postgres:17")


def import_images(operator: Operator) -> None:
    operator.do('docker import "$ROOT_FILESYSTEM" debian')
    operator.do("docker create --name base debian true")
    # on one node only: the others get them from the swarm
    for image in IMAGES:
        changes = shlex.join(f"--change={setting}" for setting in (SEARCH_PATH, *SETTINGS[image]))
        operator.do(f"docker commit {changes} base {image}")


def run_plain_containers(operator: Operator) -> None:
    """Give every node a container of `docker run` on an overlay network, which stays through all steps and faults."""
    operator.do("docker network create --driver overlay --attachable tools")
    for node in operator.nodes:
        operator.do("docker run -d --init --restart always --name tool --network tools busybox sleep 9999999", node)


def set_up_swarm(operator: Operator) -> None:
    """Provide backups, notifications and the heartbeat."""
    operator.edit("mkdir repository; echo first >db_password")
    operator.edit(r"printf 'RESTIC_REPOSITORY=%s\nRESTIC_PASSWORD=a long phrase\n' $PWD/repository >backups.env")
    operator.do("docker secret create backups backups.env")
    operator.do("docker secret create alerts - <<<$WEBHOOK/alerts")
    operator.do("shoal swarm update --notify json:alerts --notify-after 30s --task-history-limit 2")
    operator.do("docker secret create heartbeat - <<<$WEBHOOK/heartbeat")
    # earlier releases have no heartbeat; the drill's result counts the calls
    operator.attempt("shoal swarm update --notify-heartbeat heartbeat --notify-heartbeat-interval 10s")
    operator.do("shoal swarm update --backup-repository backups --backup-schedule '@every 24h'")
    if operator.chance.random() < 0.3:
        operator.do("docker swarm update --autolock && learn_keys")


def open_shop(operator: Operator) -> None:
    import_images(operator)
    run_plain_containers(operator)
    operator.saves_files = operator.chance.random() < 0.4
    operator.edit(f"cp backups.{'files' if operator.saves_files else 'dump'}.yaml backups.yaml")
    set_up_swarm(operator)
    operator.write_release(operator.release)
    operator.expect_release(operator.deploy(), operator.release)
    operator.excuse()
    operator.do(f"shoal route authority >root.new && mv root.new {AUTHORITY}")
