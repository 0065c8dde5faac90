"""The page "Move from Docker Compose", run as printed except for its domain, on hosts with separate folders.

The old server is one more host with SSH. Its engine is a `shoald`, and `docker compose stop` is a stand-in.
"""

import contextlib
import re
import subprocess

import pytest

from tests.doubles.buildkit import path_with_buildkitd
from tests.system.chaos.project.checkout import check_out, image_commands
from tests.system.daemon import write_shoal_program
from tests.system.fleet.hosts import routed, running_hosts
from tests.system.test_docs import DOCS, blocks

PAGE = DOCS / "how-to" / "move-from-docker-compose.md"
SUBNETS = {"a": "10.78.1", "b": "10.78.2", "c": "10.78.3", "old": "10.78.4", "laptop": "10.78.5"}
OLD_SITE = """
export DOCKER_HOST=unix:///run/shoal/shoal.sock
mkdir -p /srv/shop /var/lib/docker/volumes/shop_uploads/_data
cd /var/lib/docker/volumes/shop_uploads/_data; echo teapot >1; chown -R 65534 .
echo first >/srv/shop/password
docker run -d --name db -e POSTGRES_PASSWORD_FILE=/password -v /srv/shop/password:/password \
  -v /srv/shop/postgres:/var/lib/postgresql/data postgres:17
timeout 200 sh -c 'until docker exec db pg_isready; do sleep 1; done'
docker exec db psql -U postgres -c 'create table orders (number bigint primary key); insert into orders values (1)'
"""
COMPOSE = '#!/bin/sh\n[ "$*" = "compose stop" ] && exec shoal stop --timeout 60 db\n'
AFTERWARDS = f"""
shoal route authority >root.crt
visit() {{
  curl -fsS --retry 8 --retry-all-errors --noproxy '*' --cacert root.crt --resolve shop.test:443:{SUBNETS["b"]}.2 \
    "https://shop.test$@"
}}
visit /orders/2 -X PUT -d cup
shoal node drain --wait "$(shoal service ps --format '{{{{.Node}}}}' shop_db | sed -n 1p)"
[ "$(visit /orders) $(visit /uploads/1) $(visit /uploads/2)" = "[1, 2] teapot cup" ]
shoal status
"""


def test_the_page_has_at_most_six_commands():
    assert len("".join(blocks(PAGE)).replace("\\\n", "").splitlines()) <= 6


@pytest.mark.root
def test_the_page(tmp_path):
    check_out(project := tmp_path / "shop")
    (overlay,) = re.findall(r"```yaml\n(.*?)```", PAGE.read_text(), re.DOTALL)
    (project / "compose.shoal.yaml").write_text(overlay.replace("shop.example.com", "shop.test"))
    (tmp_path / "bucket").mkdir()
    (tmp_path / "backups.env").write_text(f"RESTIC_REPOSITORY={tmp_path}/bucket\nRESTIC_PASSWORD=phrase\n")
    with contextlib.ExitStack() as stack:
        namespaces = dict(stack.enter_context(routed(SUBNETS)))
        outside = namespaces.pop("laptop")
        own_folders = dict.fromkeys("abc", f"mount -t tmpfs tmpfs {project}")
        own_folders["old"] = "mount -t tmpfs tmpfs /srv; mount -t tmpfs tmpfs /var/lib"
        hosts = stack.enter_context(running_hosts(namespaces, more=own_folders))
        path_with_buildkitd(hosts["a"].root / "bin")
        for host in hosts.hosts.values():
            host.run(f"apt-get install {hosts.package()[1]}; timeout 100 sh -c 'until shoal info; do sleep 1; done'")
        hosts["a"].run(f"shoal swarm init --advertise-addr {SUBNETS['a']}.2")
        token = hosts["a"].run("shoal swarm join-token --quiet manager").strip()
        for name in "bc":
            hosts[name].run(f"shoal swarm join --token {token} {SUBNETS['a']}.2:2377")
        for name in ("a", "old"):
            hosts[name].run("\n".join(["export DOCKER_HOST=unix:///run/shoal/shoal.sock", *image_commands()]))
        hosts["old"].run(OLD_SITE)
        hosts["old"].run(f"cd {hosts['old'].root}/bin; rm docker; cat >docker; chmod +x docker", COMPOSE.encode())
        write_shoal_program(hosts.laptop.directory)
        subprocess.run(
            ["nsenter", f"--net=/run/netns/{outside}", "bash", "-euxc", "".join([*blocks(PAGE), AFTERWARDS])],
            cwd=project,
            env=hosts.laptop.environment | {"DOCKER_BUILDKIT": "0", "SHOAL_HOST": "ssh://root@a"},
            stdin=subprocess.DEVNULL,
            timeout=1200,
            check=True,
        )
