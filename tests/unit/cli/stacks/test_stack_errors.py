"""`stack config`, `plan` and `deploy` find the same mistakes, all at once, and name their lines."""

import re

import pytest

MISTAKES = """services:
  a:
    image: Not/Valid
    hostname: two words
    env_file: missing.env
    comand: x
    environment:
      FINE: "1"
      SLOT: "{{.Task.Slto}}"
    volumes:
      - ${DATA:?set it}:/data
      - /tmp:relative
    deploy:
      placement:
        constraints:
          - node.role == manager
          - node.role = manager
      labels:
        shoal.lb: odd
      resources:
        limits: {memory: 1k}
      update_config: {order: backwards}
  b_:
    image: good
secrets:
  lost: {file: ./lost.txt}
  empty: {content: ""}
networks:
  default: {ipam: {config: [{subnet: nonsense}]}}
"""


def lines_named(text):
    return sorted(map(int, re.findall(r"compose\.yaml:(\d+):", text)))


@pytest.mark.parametrize("verb", ["config", "plan", "deploy", "without a daemon"])
def test_every_mistake_is_reported_once(swarm, verb):
    path = swarm.directory / "compose.yaml"
    path.write_text(MISTAKES)
    if verb == "without a daemon":
        swarm.socket, verb = str(swarm.directory / "nobody.sock"), "plan"
    failed = swarm.shoal("stack", verb, "-c", str(path), *["shop"] * (verb != "config"))
    assert (failed.code, failed.out) == (1, "")
    assert lines_named(failed.err) == [3, 4, 5, 6, 9, 11, 12, 17, 19, 21, 22, 23, 26, 27, 29]
    assert "write KEY==VALUE or KEY!=VALUE" in failed.err


def test_what_every_node_would_reject_is_found_without_a_daemon(swarm):
    settings = (
        "cap_add: [FLY]",
        "stop_signal: SIGODD",
        "logging: {driver: local, options: {colour: a}}",
        "network_mode: host",
    )
    path = swarm.directory / "compose.yaml"
    path.write_text(
        "services:\n  a:\n    image: good\n"
        + "".join(f"    {each}\n" for each in (*settings, "sysctls: [net.core.somaxconn=1]"))
    )
    assert lines_named(swarm.shoal("stack", "config", "-c", str(path)).err) == [4, 5, 6, 8]


def test_a_plan_fails_for_what_only_the_rehearsal_finds(swarm):
    text = (
        "services: {a: {image: good, configs: [c]}}\nconfigs: "
        "{c: {content: '{{secret \"nosuch\"}}', template_driver: golang}}"
    )
    planned = swarm.stack("plan", text)
    assert (planned.code, lines_named(planned.out), swarm.stack("deploy", text).code) == (1, [1], 1)


def test_mistakes_of_the_file_come_with_what_the_swarm_lacks(swarm):
    failed = swarm.stack("deploy", "services:\n  a:\n    image: good\n    comand: x\n    privileged: true\n")
    assert lines_named(failed.err) == [4, 5]


def test_keys_are_checked_even_if_variables_stay(swarm):
    path = swarm.directory / "compose.yaml"
    for key, code in (("ports", 0), ("port", 1)):
        path.write_text(f"services: {{a: {{image: good, {key}: ['$PORT:80']}}}}")
        assert swarm.shoal("stack", "config", "--skip-interpolation", "-c", str(path)).code == code


def test_tasks_that_would_wait_for_a_node_are_no_obstacle_but_are_named(swarm):
    text = "services: {a: {image: good, deploy: {placement: {constraints: [node.labels.disk==ssd]}}}}"
    planned, deployed = swarm.stack("plan", text), swarm.stack("deploy", text)
    assert (planned.code, "! shop_a: 0 of 1 tasks have a node" in planned.out) == (0, True)
    assert (deployed.code, "warning: shop_a: 0 of 1 tasks have a node" in deployed.err) == (0, True)
