"""`docker stack`, which is all in the stock command: what it creates, asks and waits for."""

import subprocess
import sys

import pytest

from tests.waiting import wait_for

pytestmark = pytest.mark.root

STACK = """
services:
  web:
    image: busybox:latest
    command: ["sh", "-c", "hostname > /www/index.html; exec httpd -f -p 80 -h /www"]
    ports: ["8095:80"]
    deploy: {replicas: 2, update_config: {monitor: 100ms}}
    stop_grace_period: 0s
    networks: [front, default]
  client:
    image: busybox:latest
    command: sleep 1000
    deploy: {update_config: {monitor: 100ms}}
    stop_grace_period: 0s
    networks: {front: {aliases: [asker]}}
networks:
  front: {internal: true}
"""


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "stack.yml"
    path.write_text('version: "3.8"\n' + STACK)
    return str(path)


def deploy(docker, file):
    return docker("stack", "deploy", "--resolve-image", "never", "--detach=true", "-c", file, "shop")


def services(docker):
    return set(docker("stack", "services", "shop", "--format", "{{.Name}} {{.Replicas}}").splitlines())


@pytest.mark.ci
def test_a_stack_comes_changes_and_goes(docker, file):
    made = deploy(docker, file)
    for line in ("Creating network shop_default", "Creating network shop_front", "Creating service shop_web"):
        assert line in made
    wait_for(lambda: services(docker) == {"shop_web 2/2", "shop_client 1/1"}, "all of it runs")
    assert docker("stack", "ls", "--format", "{{.Name}} {{.Services}}") == "shop 2\n"
    tasks = docker("stack", "ps", "shop", "--format", "{{.Name}} {{.DesiredState}}").splitlines()
    assert sorted(tasks) == ["shop_client.1 Running", "shop_web.1 Running", "shop_web.2 Running"]
    client = docker("ps", "-q", "--filter", "name=shop_client").strip()
    for name in ("web", "shop_web", "tasks.web"):
        assert "Address: 10." in docker("exec", client, "nslookup", name, check=False), name
    assert "Updating service shop_web" in deploy(docker, file)
    again = docker("stack", "ps", "shop", "--format", "{{.Name}} {{.DesiredState}}").splitlines()
    assert sorted(again) == sorted(tasks), "an equal file replaces nothing"
    removed = docker("stack", "rm", "shop")
    assert "Removing network shop_front" in removed
    assert "Failed" not in removed, "networks wait for their last tasks"
    deploy(docker, file)
    wait_for(lambda: services(docker) == {"shop_web 2/2", "shop_client 1/1"}, "it runs again")
    docker("stack", "rm", "shop")
    assert docker("network", "ls", "-q", "--filter", "label=com.docker.stack.namespace=shop") == ""


OWN = (
    STACK
    + """
    configs: [{source: page, target: /etc/page}]
    secrets: [word]
    environment: {A: "1"}
configs: {page: {file: ./page}}
secrets: {word: {file: ./word}}
"""
)


def tasks_of(docker):
    return sorted(docker("stack", "ps", "shop", "-q", "--no-trunc", "--filter", "desired-state=running").split())


@pytest.mark.ci
def test_shoal_and_docker_make_the_same_of_a_file(daemon, docker, tmp_path):
    text = OWN.replace("networks:\n  front: {internal: true}\n", "") + "networks:\n  front: {internal: true}\n"
    (tmp_path / "stack.yml").write_text('version: "3.8"\n' + text)
    (tmp_path / "page").write_text("one")
    (tmp_path / "word").write_text("secret")
    file = str(tmp_path / "stack.yml")
    arguments = ("stack", "deploy", "--resolve-image", "never", "-c", file)

    planned = daemon.shoal("stack", "plan", "-c", file, "shop").stdout
    assert "+ service shop_web is created" in planned
    assert "6 to create, 0 to update, 0 to keep" in planned
    assert "There is room for all tasks.\n" in planned
    (tmp_path / "large.yml").write_text("services: {web: {deploy: {resources: {reservations: {memory: 900G}}}}}\n")
    planned = daemon.shoal("stack", "plan", "-c", file, "-c", str(tmp_path / "large.yml"), "shop").stdout
    assert "! shop_web: 0 of 2 tasks have a node: no suitable node (insufficient resources on 1 node)" in planned
    made = daemon.shoal(*arguments, "--wait", "shop").stdout
    assert "Creating service shop_web" in made
    assert services(docker) == {"shop_web 2/2", "shop_client 1/1"}
    running = tasks_of(docker)
    docker("stack", "deploy", "--resolve-image", "never", "--detach=true", "-c", file, "shop")
    assert tasks_of(docker) == running, "the docker command asks for the same"
    kept = daemon.shoal("stack", "plan", "-c", file, "shop").stdout
    assert "  service shop_client is kept" in kept
    daemon.shoal(*arguments, "--wait", "shop")
    assert tasks_of(docker) == running

    (tmp_path / "page").write_text("two")
    (tmp_path / "stack.yml").write_text(text.replace("replicas: 2", "replicas: 1").replace('A: "1"', 'A: "2"'))
    planned = daemon.shoal("stack", "deploy", "--dry-run", "-c", file, "shop").stdout
    assert "~ service shop_web is updated: its tasks are kept\n      Mode.Replicated.Replicas: 2 -> 1\n" in planned
    assert "~ service shop_client is updated: its tasks are replaced" in planned
    assert "TaskTemplate.ContainerSpec.Env[0]: A=1 -> A=2" in planned
    assert tasks_of(docker) == running, "a dry run changes nothing"
    daemon.shoal(*arguments, "--wait", "shop")
    assert services(docker) == {"shop_web 1/1", "shop_client 1/1"}
    client = docker("ps", "-q", "--filter", "name=shop_client").strip()
    assert docker("exec", client, "cat", "/etc/page", "/run/secrets/word") == "twosecret"

    removed = daemon.shoal("stack", "rm", "--wait", "shop").stdout
    assert "Removing config shop_page" in removed
    assert daemon.shoal("stack", "ls", "--format", "{{.Name}}").stdout == ""


def test_a_file_with_a_slip_says_where(daemon, tmp_path):
    file = tmp_path / "stack.yml"
    file.write_text("services:\n  web:\n    image: busybox\n    replica: 2\n")
    refused = daemon.shoal("stack", "deploy", "-c", str(file), "shop", check=False)
    assert refused.returncode == 1
    assert f'{file}:4: services.web.replica: unknown key "replica"; did you mean deploy.replicas?' in refused.stderr
    assert daemon.shoal("stack", "ps", "shop", check=False).stderr == "nothing found in stack: shop\n"


SWITCHED = """
version: "3.8"
services:
  web:
    image: busybox
    command: sh -c 'echo $$$$HOME; exec sleep 1000'
    stop_grace_period: 0s
    cap_add: [NET_ADMIN, chown]
    volumes: ["/tmp/:/x", "data:/data"]
    secrets: [user, password]
    environment: {RATE: 1.0, HASH: "12e3"}
    ports: ["8096-8097:80"]
    extra_hosts: ["node:host-gateway"]
    deploy: {update_config: {monitor: 100ms}}
  agent:
    image: busybox
    command: sleep 1000
    stop_grace_period: 0s
    networks: [node]
    deploy: {update_config: {monitor: 100ms}}
networks: {node: {external: true, name: host}}
volumes: {data: {external: true}}
secrets: {user: {file: ./data.txt}, password: {file: ./data.txt}}
"""


def test_whoever_deploys_an_unchanged_file_replaces_no_task(daemon, docker, tmp_path):
    (tmp_path / "data.txt").write_text("x")
    (tmp_path / "stack.yml").write_text(SWITCHED.replace("$$$$", "$$"))
    file = str(tmp_path / "stack.yml")
    words = ("stack", "deploy", "--resolve-image", "never")
    docker(*words, "--detach=true", "-c", file, "shop")
    wait_for(lambda: services(docker) == {"shop_web 1/1", "shop_agent 1/1"}, "it runs")
    container = docker("ps", "-q", "--filter", "name=shop_web").strip()
    assert "\nhost-gateway" not in docker("exec", container, "cat", "/etc/hosts")
    running = tasks_of(docker)
    assert (
        "0 to create, 0 to update, 5 to keep, 0 to remove" in daemon.shoal("stack", "plan", "-c", file, "shop").stdout
    )
    daemon.shoal(*words, "--wait", "-c", file, "shop")
    assert tasks_of(docker) == running
    printed = tmp_path / "elsewhere" / "printed.yml"
    printed.parent.mkdir()
    printed.write_text(daemon.shoal("stack", "config", "-c", file).stdout)
    # from another folder and without the live release's file, a script needs consent
    daemon.shoal(*words, "--wait", "--accept-losses", "-c", str(printed), "shop")
    docker(*words, "--detach=true", "-c", file, "shop")
    assert tasks_of(docker) == running
    daemon.shoal("stack", "rm", "--wait", "shop")


def left_of(docker):
    """Return what the swarm has of the stack."""
    shown = ("--filter", "label=com.docker.stack.namespace=shop", "--format", "{{.Name}}")
    return [docker(kind, "ls", *shown) for kind in ("service", "network", "secret", "config")]


@pytest.mark.parametrize(
    ("second", "reason"),
    [
        ("privileged: true", "shop_b: service label shoal.privileged: this swarm does not allow it"),
        ("devices: [/dev/fuse]", "shop_b: service label shoal.devices: this swarm does not allow it"),
        ("volumes: ['/srv/is-not-there:/x:ro']", "shop_b: /srv/is-not-there doesn't exist on any node: create it"),
        (
            "logging: {driver: awslogs}",
            'shop_b: no node has the log driver "awslogs"; use one of fluentd, gelf, journald',
        ),
        ("volumes: ['cloud:/x']", 'shop_b: no node has the volume driver "rexray"; use one of local'),
        ("ports: ['8098:80']", "shop_b: port 8098/tcp is already published by service shop_a"),
        ("image: Not/Valid", 'shop_b: ContainerSpec: "Not/Valid" is not a valid repository/tag'),
        ("networks: [taken]", "overlaps"),
        ("stop_signal: SIGWHAT", "shop_b: invalid signal: SIGWHAT"),
    ],
)
def test_a_stack_is_deployed_completely_or_not_at_all(daemon, docker, tmp_path, second, reason):
    image = "" if "image" in second else "image: busybox"
    text = f"""
services:
  a: {{image: busybox, command: sleep 1000, stop_grace_period: 0s, ports: ["8098:80"], configs: [c]}}
  b:
    {second}
    {image}
networks:
  taken: {{ipam: {{config: [{{subnet: 10.0.0.0/24}}]}}}}
volumes: {{cloud: {{driver: rexray}}}}
configs: {{c: {{content: x}}}}
"""
    (tmp_path / "stack.yml").write_text(text)
    file = str(tmp_path / "stack.yml")
    refused = daemon.shoal("stack", "deploy", "--resolve-image", "never", "-c", file, "shop", check=False)
    assert refused.returncode == 1
    assert reason in refused.stderr
    assert left_of(docker) == ["", "", "", ""]
    planned = daemon.shoal("stack", "plan", "-c", file, "shop", check=False)
    assert (planned.returncode, reason in planned.stdout, f"({file}:" in planned.stdout) == (1, True, True)


def test_waiting_ends_when_the_time_is_up(daemon, tmp_path):
    (tmp_path / "stack.yml").write_text(
        "services: {a: {image: busybox, command: 'false', networks: [n]}}\nnetworks: {n: {driver: bridge}}"
    )
    words = ("stack", "deploy", "--resolve-image", "never", "--wait", "--timeout", "1s")
    words += ("-c", str(tmp_path / "stack.yml"), "shop")
    ended = daemon.shoal(*words, check=False)
    assert ended.returncode == 1
    assert "the stack has not converged within 1s" in ended.stderr
    assert "bridge networks become overlay networks" in ended.stderr
    wait_for(lambda: "non-zero exit" in daemon.shoal("service", "ps", "--no-trunc", "shop_a").stdout, "a task fails")
    # while the next task is starting, the command says that instead
    reason = "has not converged within 1s (exited with 1, on "
    wait_for(lambda: reason in daemon.shoal(*words, check=False).stderr, "the command names the exit code", 120)
    daemon.shoal("stack", "rm", "--wait", "shop")


def test_waiting_notices_a_service_that_fails_while_another_is_starting(daemon, docker, tmp_path):
    common = "image: busybox, command: sleep 1000, stop_grace_period: 0s"
    (tmp_path / "stack.yml").write_text(f"""
services:
  quick: {{{common}, deploy: {{restart_policy: {{condition: none}}}}}}
  slow: {{{common}, healthcheck: {{test: ls /go, interval: 1s, start_period: 5m}}}}
""")
    words = [sys.executable, "-um", "shoal.cli", "-H", f"unix://{daemon.socket_path}", "stack", "deploy", "--wait"]
    words += ["--resolve-image", "never", "-c", tmp_path / "stack.yml", "shop"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as deploying:
        assert any(line.endswith("quick  1 of 1 running\n") for line in deploying.stdout)
        docker("kill", docker("ps", "-qf", "name=shop_quick").strip())
        docker("exec", docker("ps", "-qf", "name=shop_slow").strip(), "touch", "/go")
        assert "shop_quick: exited with 137" in deploying.stdout.read()
    assert deploying.returncode == 1
    daemon.shoal("stack", "rm", "--wait", "shop")


def test_files_without_services_do_not_remove_a_stack(daemon, docker, tmp_path):
    (tmp_path / "stack.yml").write_text("services: {a: {image: busybox, command: sleep 1000, stop_grace_period: 0s}}")
    daemon.shoal("stack", "deploy", "--resolve-image", "never", "-c", str(tmp_path / "stack.yml"), "shop")
    for text, reason in (
        ("", "the file is empty"),
        ("services: {a: {image: busybox, profiles: [p]}}", "--prune would remove all of shop"),
    ):
        (tmp_path / "stack.yml").write_text(text)
        refused = daemon.shoal("stack", "deploy", "--prune", "-c", str(tmp_path / "stack.yml"), "shop", check=False)
        assert refused.returncode == 1
        assert reason in refused.stderr
    assert docker("service", "ls", "--format", "{{.Name}}") == "shop_a\n"
    daemon.shoal("stack", "rm", "--wait", "shop")


def test_services_wait_for_those_they_depend_on(daemon, docker, tmp_path):
    text = """
services:
  app:
    image: busybox
    command: sleep 1000
    stop_grace_period: 0s
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: busybox
    command: sh -c "until test -e /gate/open; do sleep 0.05; done"
    volumes: ["%s:/gate"]
    deploy: {mode: replicated-job}
"""
    (tmp_path / "gate").mkdir()
    (tmp_path / "stack.yml").write_text(text % (tmp_path / "gate"))
    daemon.shoal("stack", "deploy", "--resolve-image", "never", "-c", str(tmp_path / "stack.yml"), "shop")
    shown = ("service", "ps", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}", "shop_app")
    wait_for(lambda: 'waits for service shop_migrate to complete"' in docker(*shown), "the reason")
    assert docker(*shown).startswith("Pending")
    (tmp_path / "gate" / "open").touch()
    wait_for(lambda: docker(*shown).startswith("Running"), "its turn")
    daemon.shoal("stack", "rm", "--wait", "shop")


def test_dockers_deployment_of_code_and_config_is_one_revision(daemon, docker, tmp_path):
    for release in "12":
        (tmp_path / "page").write_text(release)
        (tmp_path / "stack.yml").write_text(f"""
services:
  web:
    image: busybox
    command: sh -c 'echo code {release} config $$(cat /page); exec sleep 1000'
    stop_grace_period: 0s
    configs: [page]
    deploy: {{update_config: {{monitor: 100ms}}}}
configs: {{page: {{file: ./page}}}}
""")
        deploy(docker, str(tmp_path / "stack.yml"))
        wait_for(lambda line=f"code {release}": line in docker("service", "logs", "--raw", "shop_web"), "it runs")
    assert sorted(docker("service", "logs", "--raw", "shop_web").splitlines()) == ["code 1 config 1", "code 2 config 2"]
    assert daemon.shoal("service", "history", "--format", "{{.Revision}}", "shop_web").stdout.split() == ["2", "1"]
    daemon.shoal("stack", "rm", "--wait", "shop")


def test_settings_that_existing_objects_cannot_take_are_refused(docker, daemon, tmp_path):
    (tmp_path / "page").write_text("text")
    path = tmp_path / "stack.yml"

    def send(volume="", config=""):
        path.write_text(
            'version: "3.8"\n'
            "services: {db: {image: busybox, command: sleep 1000, stop_grace_period: 0s, volumes: ['kept:/data']}}\n"
            f"volumes: {{kept: {{{volume}}}}}\nconfigs: {{page: {{file: page, {config}}}}}"
        )
        return daemon.docker("stack", "deploy", "--resolve-image=never", "-c", str(path), "shop", check=False)

    assert send().returncode == 0
    wait_for(lambda: services(docker) == {"shop_db 1/1"}, "it runs")
    for refused, field in (
        (send(volume="driver_opts: {type: tmpfs, device: tmpfs}"), "driver_opts"),
        (send(config="template_driver: golang"), "template_driver"),
    ):
        assert refused.returncode
        assert f"{field} can't" in refused.stderr
    warned = send(volume="labels: {a: b}")
    assert (warned.returncode, "labels can't" in warned.stderr) == (0, True)
    assert send().returncode == 0
    docker("stack", "rm", "shop")
