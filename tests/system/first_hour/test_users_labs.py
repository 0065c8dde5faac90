"""Labs of a user who isn't root, and their ports on loopback."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from tests.readme import lab_block
from tests.system.debian_images import SEARCH_PATH, root_filesystem
from tests.system.first_hour.user import User, ordinary_user
from tests.waiting import wait_for

pytestmark = pytest.mark.root

ON_M1 = 'eval "$(shoal lab env m1)"; '
CREATE = ON_M1 + "docker service create --detach --no-resolve-image --stop-grace-period 1s "
SERVE = "busybox httpd -f -h /www"
UDP = "import socket; s = socket.socket(type=socket.SOCK_DGRAM); "
ECHO = UDP + "s.bind(('', 7))\nwhile True: s.sendto(*s.recvfrom(99))"
ASK = UDP + "s.settimeout(2); s.sendto(b'ECHOED'.lower(), ('127.0.0.1', 7007)); print(s.recv(99))"


def eventually(user: User, script: str, text: str) -> None:
    wait_for(lambda: text in user.run(f"{script} || true"), f"{script} says {text}", 120)


def assert_nothing_is_left(user: User) -> None:
    wait_for(lambda: user.run("exec ps -eo comm=").split() == ["tini", "sleep", "ps"], "all processes have ended")
    assert not Path(f"/var/tmp/shoal-labs-{user.uid}").exists()


def test_the_lab_of_the_readme():
    with ordinary_user() as user:
        # test_readme.py also runs the first line, which installs
        assert "hello" in user.run(lab_block().partition("\n")[2]).splitlines()
        assert_nothing_is_left(user)


def test_what_cannot_work_is_refused_by_name():
    with ordinary_user(has_ids=False) as user:
        assert "/etc/subuid" in user.run("shoal lab up --managers 1 --workers 0")
        assert "httpd" in user.run(f"{ON_M1}docker run -d --name web -p 80:80 {SERVE}; docker top web")
        eventually(user, "curl -sm 5 localhost:8080", "hello")
        for words, text in {
            "run --user 70 busybox true": "/etc/subuid",
            "run --memory 64m busybox true": "can't limit memory",
            "pause web": "can't pause",
        }.items():
            assert text in user.run(f"{ON_M1}docker {words}", fails=True)
        assert "httpd" not in user.run("shoal lab kill m1; ps -eo comm=")
        # as a reboot of the machine does
        user.run(f"kill -KILL $(grep -o '[0-9]*' /var/tmp/shoal-labs-{user.uid}/holder.json | head -1)")
        user.run("shoal lab down")
        assert_nothing_is_left(user)


def test_a_lab_made_with_sudo_serves_its_user():
    with ordinary_user() as user:
        try:
            user.run("shoal lab up --managers 1 --workers 0 --scratch lab; shoal lab reboot m1", sudo=True)
            user.run(f"{CREATE}--name web -p 8080:80 {SERVE}")
            eventually(user, "shoal lab status", "http://127.0.0.1:8080")
            eventually(user, "curl -sm 5 localhost:8080", "hello")
            assert "was made with sudo: sudo " in user.run("shoal lab kill m1", fails=True)
        finally:
            user.run("shoal lab down", sudo=True)
        assert_nothing_is_left(user)


def test_nginx_postgresql_routes_and_udp():
    with ordinary_user() as user:
        shutil.copy(root_filesystem(), user.home / "root.tar")
        user.run(f"""
            shoal lab up --managers 1 --workers 1
            for node in m1 w1; do shoal lab exec $node docker import --change '{SEARCH_PATH}' root.tar debian; done
            {ON_M1}docker network create -d overlay inner
            echo secret | docker secret create password -
            echo 'server {{ listen 80; return 200 "from nginx"; }}' | docker config create site -
            {CREATE}--name web --network inner --constraint node.role==manager -p 81:80 -p 8081:80 \
                --label shoal.https=web.localhost --config src=site,target=/etc/nginx/conf.d/site.conf \
                debian nginx -g 'daemon off;'
            {CREATE}--name db --network inner --mount src=rows,dst=/rows -e PGDATA=/rows --secret password \
                -e POSTGRES_PASSWORD_FILE=/run/secrets/password --stop-signal INT debian docker-entrypoint.sh postgres
            {CREATE}--name echo -p 7007:7/udp debian python3 -c {shlex.quote(ECHO)}
        """)
        eventually(user, "curl -skm 5 https://web.localhost:8443", "from nginx")
        (moved,) = re.findall(r"(http://\S+) \(8081 was in use\)", user.run("shoal lab status"))
        assert user.run(f"curl -sS {moved}") == "from nginx"
        eventually(user, shlex.join([sys.executable, "-c", ASK]), "echoed")
        sql = ON_M1 + "docker exec -e PGPASSWORD=secret $(docker ps -qf name=web) psql -h db -U postgres -c "
        eventually(user, sql + "'create table kept as select 6 * 7007'", "SELECT 1")
        other = "m1" if "w1" in user.run(ON_M1 + "docker service ps --format '{{.Node}}' db") else "w1"
        user.run(f"{ON_M1}shoal volume move rows {other}")
        eventually(user, sql + "'table kept'", "42042")
        user.run("shoal lab down")
        assert_nothing_is_left(user)


def test_links_can_be_changed_without_root():
    with ordinary_user() as user:
        user.run("shoal lab up --managers 1 --workers 0; shoal lab link all all --delay 5ms")
        assert "w1" in user.run("shoal lab add-worker")
        user.run("shoal lab link m1 w1 --blip 0.1; shoal lab down")
        assert_nothing_is_left(user)
