"""A CI job works with a token through a manager that isn't the leader, with `shoal`, `docker` and docker-py."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys

import pytest

from shoal.language.stack_labels import NAMESPACE_LABEL
from tests.doubles.buildkit import path_with_buildkitd
from tests.system.daemon import write_shoal_program
from tests.system.debian_images import import_stand_in
from tests.system.lab import running_lab
from tests.system.services.test_shop import copy_example
from tests.unit.tokens.team import service
from tests.waiting import wait_for

pytestmark = pytest.mark.root

DOCKER_PY = """import docker
context = docker.ContextAPI.get_context("prod")
print(*(each.name for each in docker.DockerClient(context.Host, tls=context.TLSConfig).services.list()))"""
STACK = """services:
  web:
    build: .
    image: site/web
    command: httpd -f -h /pages
    stop_signal: SIGKILL
    volumes: ["./pages:/pages:ro"]
    ports: ["8090:80"]
    deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
"""


class Job:
    """Runs commands on m3's host, with nothing but a token for m2."""

    def __init__(self, lab, folder, stack, *grants):
        self.lab, self.folder = lab, folder
        flags = ("--role", "deploy", "--stack", stack, "--endpoint", lab.node("m2").address, "--base64", *grants)
        token = lab.node("m2").shoal("token", "create", stack, *flags).stdout
        (folder / "ci.context").write_bytes(base64.b64decode(token))
        write_shoal_program(folder)
        self.variables = {
            "PATH": f"{folder}:{os.environ['PATH']}",
            "HOME": str(folder),
            "TMPDIR": str(folder),
            "SHOAL_TOKEN": token,
        }
        self.run("docker context import prod - <ci.context && docker context use prod")

    def start(self, line):
        command = self.lab.node("m3").command_line("sh", "-c", f"cd {self.folder} && {line}")
        return subprocess.Popen(
            command,
            env=self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, line, code=0):
        process = self.start(line)
        output = process.communicate(timeout=240)[0]
        assert process.returncode == code, output
        assert not list(self.folder.glob("shoal-token-*"))
        return output

    def page(self, target):
        return self.run(f"curl -fsS {self.lab.node('m1').address}:{target}")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with running_lab(3, 0, {"PATH": path_with_buildkitd(tmp_path_factory.mktemp("bin"))}) as lab:
        assert ":2376" not in lab.node("m2").execute("ss", "-ltn").stdout
        lab.node("m1").shoal("swarm", "update", "--api-port", "2376")
        wait_for(lambda: ":2376" in lab.node("m2").execute("ss", "-ltn").stdout, "the port is open")
        yield lab


def test_the_shop_is_deployed_released_and_rolled_back(lab, tmp_path):
    for image in ("nginx:1.28", "python:3.13", "postgres:17"):
        import_stand_in(lab.node("m1"), image)
    copy_example(tmp_path)
    job = Job(lab, tmp_path, "shop", "--host", "shop.localhost", "--port", "8080")
    # a rollback asks about a config from outside git, which may have a rotated password
    commit = "git -c user.name=Ann -c user.email=ann@localhost commit -qam Release"
    job.run(f"git init -q && git add . && {commit} && shoal stack deploy -c compose.yaml --wait shop")
    assert "1" in job.page("8080/release")
    job.run("""sed -i 's/RELEASE = "1"/RELEASE = "2"/' app.py""")
    job.run(f"{commit} && shoal stack deploy -c compose.yaml --wait shop")
    assert "2" in job.page("8080/release")
    job.run("shoal stack rollback shop")
    assert "1" in job.page("8080/release")
    assert "token:shop@" in job.run("shoal stack history shop")
    job.run("shoal status && shoal stack rm shop")


def test_a_backup_is_made_before_a_migration(lab, tmp_path):
    leader, repository = lab.node("m1"), f"RESTIC_REPOSITORY={tmp_path}/repository\nRESTIC_PASSWORD=phrase\n"
    (tmp_path / "repository").mkdir()
    leader.shoal("secret", "create", "backups", "-", input=repository)
    job = Job(lab, tmp_path, "books", "--use", "repository:backups")
    job.run(
        f"shoal service create --name books_db --label {NAMESPACE_LABEL}=books --no-resolve-image --stop-signal KILL "
        "--mount src=books_data,dst=/data --backup-repository backups busybox sh -c 'date >/data/rows; sleep 999'"
    )
    assert "Saved the files of books_data" in job.run("shoal volume backup books_data")
    assert "--role admin" in job.run("shoal volume restore books_data", 1)
    job.run("shoal service rm books_db")
    leader.shoal("swarm", "update", "--backup-repository", "backups")
    assert "from 7d,4w,6m to 7 " in leader.shoal("swarm", "update", "--backup-keep", "7").stderr
    leader.shoal("swarm", "update", "--backup-repository=", "--backup-keep=")


def test_a_job_without_docker_builds_and_keeps_its_context_to_itself(lab, tmp_path):
    def known_bytes(job):
        url = f"https://{lab.node('m2').address}:2376/shoal/build/pieces?kept=docker.io/library/wiki-web+web"
        curl = f"curl -fsS --cacert ca.pem --cert cert.pem --key key.pem -o pieces '{url}'"
        return int(job.run(f"tar xf ci.context && cd tls/docker && {curl} && wc -c <pieces"))

    for name in ("wiki/app", "blog"):
        (tmp_path / name).mkdir(parents=True)
    wiki, blog = (Job(lab, tmp_path / name, name) for name in ("wiki", "blog"))
    wiki.run("echo 'services: {web: {build: app, deploy: {replicas: 0}}}' >compose.yaml")
    wiki.run("printf 'FROM busybox\\nCOPY page /page' >app/Dockerfile")
    for text in ("one", "two"):
        wiki.run(f"echo {text} >app/page && PATH=$PWD shoal stack deploy -c compose.yaml --build wiki")
    assert lab.node("m2").docker("run", "--rm", "wiki-web", "cat", "/page").stdout == "two\n"
    assert known_bytes(wiki) > known_bytes(blog) == 0
    lab.node("m2").request("POST", "/build/prune")
    assert known_bytes(wiki) == 0


def test_a_job_builds_and_deploys_its_stack_until_its_token_is_revoked(lab, tmp_path):
    leader, follower = lab.node("m1"), lab.node("m2")
    leader.docker(
        "service", "create", "-d", "--replicas=0", "--name=bank_db", f"--label={NAMESPACE_LABEL}=bank", "busybox"
    )
    job = Job(lab, tmp_path, "site", "--port", "8090")
    (tmp_path / "compose.yaml").write_text(STACK)
    job.run("mkdir pages && echo one >pages/index.html && printf 'FROM busybox\\nENV A=1' >Dockerfile")
    assert "--port 22" in job.run("sed s/8090/22/ compose.yaml >bad.yaml && shoal stack plan -c bad.yaml site", 1)
    job.run("shoal stack deploy -c compose.yaml --build --wait site")
    assert job.page("8090") == "one\n"
    assert job.run("shoal service run site_web cat /pages/index.html").endswith("one\n")
    assert job.run(f"{sys.executable} -c '{DOCKER_PY}'") == "site_web\n"
    (tmp_path / "more.yaml").write_text("version: '3.8'\nservices: {idle: {image: site/web, deploy: {replicas: 0}}}")
    job.run("docker stack deploy -c more.yaml site && docker service logs site_web")
    # only the store refuses a network that is named by a prefix, so the leader must know who asks
    prefix = leader.docker("network", "create", "-d", "overlay", "bank_net").stdout[:9]
    body = json.dumps(service("site", Image="busybox", task={"Networks": [{"Target": prefix}]}))
    curl = f"curl -s --cacert ca.pem --cert cert.pem --key key.pem -H 'x-shoal-actor: uid:0' --json '{body}'"
    assert "network:bank_net" in job.run(
        f"tar xf ci.context && cd tls/docker && {curl} https://{follower.address}:2376/services/create"
    )

    follower.docker("save", "-o", str(tmp_path / "own.tar"), "site/web")
    follower.docker("save", "-o", str(tmp_path / "both.tar"), "site/web", "busybox")
    assert "Loaded image: site/web" in job.run("docker load -i own.tar")
    assert "must begin with site/" in job.run("docker load -i both.tar", 1)
    leader.docker("service", "update", "-d", "--no-resolve-image", "--image=site/web", "bank_db")
    assert "another stack uses it" in job.run("docker load -i own.tar", 1)
    follower.docker("import", str(tmp_path / "ci.context"), "bank/app")
    assert "bank/app" in job.run("echo FROM bank/app | DOCKER_BUILDKIT=0 docker build -t site/loot -", 1)

    with job.start("docker exec site_web sh -c 'echo in; sleep 1000'") as console:
        assert console.stdout.readline() == "in\n"
        removal = leader.shoal("token", "rm", "misspelt", "site", check=False)
        assert (removal.returncode, removal.stdout) == (1, "site\n")
        console.communicate(timeout=60)
    assert "revoked" in job.run("docker service ls", 1)
    leader.kill()
    actions = lab.node("m3").shoal("audit", "--token", "site", "--format", "{{.Action}} {{.Subject}}").stdout
    for words in ("create service site_web", "exec task site_web.1", "build POST", "refused POST /services/create"):
        assert words in actions


def test_without_a_majority_a_job_is_told_so_before_it_hears_of_its_missing_env_file(tmp_path):
    with running_lab(3, 0) as lab:
        lab.node("m2").shoal("swarm", "update", "--api-port", "2376")
        wait_for(lambda: ":2376" in lab.node("m2").execute("ss", "-ltn").stdout, "the port is open")
        job = Job(lab, tmp_path, "shop")
        (tmp_path / "compose.yaml").write_text("services: {web: {image: busybox, env_file: .env}}")
        job.run("echo KEY=value >.env && shoal env push shop && rm .env && shoal stack plan shop")
        for name in ("m1", "m3"):
            lab.node(name).stop()
        output = job.run("shoal deploy shop", 1)
        assert output.index("The swarm does not have a leader") < output.index(".env: there is no such file"), output
