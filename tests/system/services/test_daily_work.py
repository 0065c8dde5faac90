"""The daily commands reach a task on a worker, through ssh:// to a manager."""

import os
import subprocess
from contextlib import ExitStack
from socket import create_connection

import pytest

from tests.conformance.terminal import check_shell, on_terminal
from tests.system.daemon import write_shoal_program
from tests.system.lab import running_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root

STACK = """services:
  web:
    image: busybox
    command: sh -c 'cat /www/index.html; exec httpd -f -p 127.0.0.1:80 -h /www'
    stop_signal: SIGKILL
    volumes: ["./www:/www:ro"]
    deploy: {placement: {constraints: [node.role == worker]}, update_config: {monitor: 1s}}
"""
DEPLOY = "shoal stack deploy --resolve-image never --wait shop"


class Laptop:
    """Its `ssh` runs the command on this machine."""

    def __init__(self, folder, lab):
        self.folder, self.lab = folder, lab
        write_shoal_program(folder)
        (folder / "ssh").write_text(f'#!/bin/sh\necho >>{folder}/logins; shift 5; exec "$@"\n')
        (folder / "ssh").chmod(0o755)
        host = lab.node("m1").host.replace("unix://", "ssh://m1.test")
        self.environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}", "SHOAL_HOST": host}

    def start(self, script):
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(["sh", "-ec", script], cwd=self.folder, env=self.environment, text=True, **pipes)

    def run(self, script, code=0):
        (self.folder / "logins").write_text("")
        process = self.start(script)
        output = process.communicate(timeout=180)[0]
        assert process.returncode == code, output
        assert len((self.folder / "logins").read_text()) == script.count("shoal ")
        return output


@pytest.fixture(scope="module")
def laptop(tmp_path_factory):
    with running_lab(managers=1, workers=1) as lab:
        laptop = Laptop(tmp_path_factory.mktemp("laptop"), lab)
        (laptop.folder / "compose.yaml").write_text(STACK)
        (laptop.folder / "random").write_bytes(os.urandom(1 << 20))
        laptop.run(f"mkdir www; echo first >www/index.html; {DEPLOY}")
        yield laptop


def test_a_one_off_task_passes_on_every_byte_and_its_exit_code(laptop):
    laptop.run("shoal service run -i shop_web sh -c 'cat /www/index.html -; exit 7' <random >out", code=7)
    laptop.run("cat www/index.html random | cmp - out")
    assert laptop.lab.node("m1").docker("service", "ls", "--format", "{{.Name}}").stdout.split() == ["shop_web"]


def test_a_console_and_a_command_that_is_missing(laptop):
    with on_terminal("shoal", "service", "run", "-it", "shop_web", "sh", environment=laptop.environment) as terminal:
        check_shell(terminal)
    assert "nonsense" in laptop.run("! shoal service run shop_web nonsense")


def test_a_one_off_task_ends_when_its_laptop_vanishes(laptop):
    with laptop.start("exec shoal service run shop_web sh -c 'echo up; sleep 9999'") as process:
        assert process.stdout.readline() == "up\n"
        process.kill()
    wait_for(lambda: "-run-" not in laptop.lab.node("w1").docker("ps", "-a").stdout, "it is removed", 120)


def test_folders_are_copied_both_ways(laptop):
    laptop.run("""
        mkdir -p tree/empty; cp random tree/; chmod 750 tree/random; ln -s random tree/link
        shoal cp tree shop_web:/tmp/renamed
        shoal cp shop_web.1:/tmp/renamed/. back
        diff -r --no-dereference tree back; test -x back/random
    """)


def test_a_forward_carries_a_pool_of_connections(laptop):
    with laptop.start("exec shoal service forward shop_web 0:80") as process, ExitStack() as stack:
        stack.callback(process.terminate)
        port = int(process.stdout.readline().split()[1].removeprefix("127.0.0.1:"))
        for connection in [stack.enter_context(create_connection(("127.0.0.1", port), 60)) for _ in range(20)]:
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            assert stack.enter_context(connection.makefile("rb")).read().endswith(b"first\n")


def test_a_search_finds_the_errors_of_a_renamed_service_and_of_a_new_task(laptop):
    def release(name, text):
        service = f"{name}: {{image: busybox, stop_signal: KILL, deploy: {{update_config: {{monitor: 1s}}}}, command: "
        script = f"[sh, -c, 'seq 3; sleep 0.1; echo {text} >&2; sleep 0.1; seq 5 7; exec sleep 999']"
        (laptop.folder / "blog.yaml").write_text(f"services: {{{service}{script}}}}}")
        laptop.run("shoal stack deploy -c blog.yaml --resolve-image never --prune --wait blog")

    def containers():
        return "".join(laptop.lab.node(name).docker("ps", "-aq", "-f", "name=blog_web").stdout for name in ("m1", "w1"))

    release("web", "KeyError")
    release("app", "keyerror")
    wait_for(lambda: not containers().strip(), "the containers are removed")
    found = laptop.run("shoal stack logs --grep KeyError -C 1 blog 2>/dev/null").splitlines()
    assert [(line.partition(".")[0], line.split()[-1]) for line in found] == [
        ("blog_web", x) for x in ("3", "KeyError", "5")
    ]
    assert laptop.run("shoal stack logs --raw blog 2>/dev/null | grep -i keyerror") == "KeyError\nkeyerror\n"
    assert laptop.run("shoal logs --no-log-prefix --grep KEYERR -i blog_app 2>&1") == "keyerror\n"
    assert laptop.run("shoal service logs --raw blog_app 2>&1 >/dev/null") == "keyerror\n"
    with laptop.start("exec shoal service logs --raw --follow --grep KEYERR -i blog_app 2>/dev/null") as following:
        try:
            assert following.stdout.readline().strip() == "keyerror"
            release("app", "KEYERROR")
            assert following.stdout.readline().strip() == "KEYERROR"
        finally:
            following.terminate()
    laptop.run("shoal stack rm blog")


def test_a_failure_shows_its_log_which_outlives_its_tasks(laptop):
    broken = "sed -i 's/exec httpd/exit 3; httpd/' compose.yaml; echo second >www/index.html"
    assert "  web | second" in laptop.run(f"{broken}; {DEPLOY}", code=1)
    worker = laptop.lab.node("w1")
    laptop.lab.node("m1").docker("service", "scale", "-d", "shop_web=0")
    wait_for(lambda: not worker.docker("ps", "-aq").stdout.strip(), "the containers are removed")
    lines = laptop.run("shoal stack logs --since 1h --no-task-ids shop web | grep -a '^shop_web.1@w1'").splitlines()
    assert [line.split()[-1] for line in lines[:2]] == ["first", "second"]
    worker.kill()
    assert "node w1" in laptop.run("shoal service logs shop_web")
    assert "node w1" in laptop.run("shoal stack logs --grep first shop 2>&1 >/dev/null")
