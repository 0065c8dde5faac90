"""From `shoal login` at a private registry to a live site, through a token and a closed firewall."""

import io
import json
import shutil
import subprocess
import tarfile

import pytest

from tests.system.fleet.test_firewalls import SUBNETS, reaches, site
from tests.system.registry import USERS, ImageDirectory, registry

pytestmark = pytest.mark.root


def push_site(directory, name, netns):
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
        archive.add(shutil.which("busybox"), "busybox")
    settings = {"Entrypoint": ["/missing"], "Cmd": ["/busybox", "httpd", "-f", "-h", "/run/secrets"]}
    images = ImageDirectory(directory / "images")
    images.push(images.image([(layer.getvalue(), "gzip")], settings), name, "--dest-creds=bob:secret", netns=netns)


def test_ci_deploys_a_private_image_with_a_token(tmp_path):
    with site("a") as (hosts, namespaces), registry(tmp_path, USERS, namespaces["a"]) as address:
        laptop, shoal, host = hosts.laptop, hosts.laptop.shoal, hosts["a"]
        up = ("fleet", "up", *hosts.package(), "--firewall", "--manager=10.77.1.2")
        push_site(tmp_path, f"{address}/shop", namespaces["a"])
        host.run(f"/usr/sbin/sshd -f {host.root}/sshd -p 22 -oPidFile=none")
        laptop.move_to(namespaces["laptop"], f"IdentityFile {hosts.directory}/key\n")
        shoal(*up)
        assert "firewall closes 2376/tcp" in host.run("shoal swarm update --api-port 2376 2>&1")
        assert not reaches(namespaces["laptop"], "a", 2376)
        shoal(*up)
        assert "2376" not in host.run("shoal doctor || true")
        assert not reaches(namespaces["laptop"], "a", 2377)
        token = host.run("shoal token create ci --role deploy --stack shop --port 8080 --base64")
        laptop.environment["SHOAL_TOKEN"] = token.strip()

        web = {"image": f"{address}/shop", "entrypoint": [], "ports": ["8080:80"], "secrets": ["page"]}
        project = {"name": "shop", "services": {"web": web}, "secrets": {"page": {"x-command": "echo Welcome"}}}
        (laptop.directory / "compose.yaml").write_text(json.dumps(project))
        assert "401" in shoal("login", "-u", "bob", "-p", "wrong", address, fails=True)
        assert "Login Succeeded" in shoal("login", "-u", "bob", "-p", "secret", address)
        assert shoal("deploy", "--allow-commands").count("Sending your login") == 1
        fetch = ["nsenter", f"--net=/run/netns/{namespaces['laptop']}", "curl", "-fsS", "--noproxy", "*"]
        assert subprocess.check_output([*fetch, f"http://{SUBNETS['a']}.2:8080/page"]) == b"Welcome"

        tasks = host.run("shoal service ps -q shop_web")
        shoal("logout", address)
        assert f"shoal login {address}" in shoal("deploy", "--allow-commands", fails=True)
        assert host.run("shoal service ps -q shop_web") == tasks
