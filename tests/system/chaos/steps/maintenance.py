"""Work on hosts and capacity."""

from __future__ import annotations

from tests.system.chaos.operator import Operator

PRUNES = (
    "docker system prune --force",
    "docker system prune --force --all --volumes",
    "docker volume prune --force --all",
    "docker network prune --force",
    "shoal system prune --force --swarm",
)


def scale(operator: Operator) -> None:
    settings = operator.section("services", "proxy", "deploy")
    replicas = settings["replicas"] = 2 if settings.get("replicas") == 3 else 3
    command = operator.do(f"{operator.chance.choice(['shoal', 'docker'])} service scale shop_proxy={replicas}")
    states = "docker service ps shop_proxy --filter desired-state=running --format '{{.CurrentState}}'"
    operator.expect(command, f"{states} | grep -c ^Running", replicas)


def change_load_target(operator: Operator) -> None:
    """Make the application grow or shrink during the next steps: the witness's requests exceed the low target."""
    labels = operator.section("services", "app", "deploy", "labels")
    if not labels.pop("shoal.autoscale.cpu", None):
        labels["shoal.autoscale.cpu"] = "0.001"
    operator.deploy()


def drain(operator: Operator) -> None:
    node = operator.chance.choice(operator.nodes)
    _empty(operator, node)
    operator.do(f"docker node update --availability active {node}")


def reboot(operator: Operator) -> None:
    """Reboot a node. It is drained first only if it has all replicas of a stateless service."""
    node = operator.chance.choice(operator.nodes)
    needs_drain = any(operator.nodes_of(service) == {node} for service in ("app", "proxy"))
    if needs_drain:
        _empty(operator, node)
    _excuse_database(operator, node)
    operator.excuse(only_node=node)
    operator.do(f"shoal lab reboot {node} && unlock {node}")
    if needs_drain:
        operator.recovery.wait()
        operator.do(f"docker node update --availability active {node}")


def restart_daemon(operator: Operator) -> None:
    """Restart a shoald, as an upgrade of the package does."""
    node = operator.chance.choice(operator.nodes)
    operator.do(f"shoal lab stop {node} && start {node}")


def leave_daemon_stopped(operator: Operator) -> None:
    """A shoald stays away until its node is down, as in a failed upgrade. The other nodes must still get tasks."""
    node = operator.chance.choice([each for each in operator.nodes if each != operator.manager])
    operator.excuse()
    operator.do(f"shoal lab stop {node}")
    operator.do("within 90 eval 'docker node ls | grep -w Down'")
    operator.do(
        "timeout 60 docker service create -q --no-resolve-image --name probe --mode replicated-job python:3.13 true"
    )
    operator.do(f"docker service rm probe && start {node}")


def prune(operator: Operator) -> None:
    operator.do(operator.chance.choice(PRUNES))


def try_notification(operator: Operator) -> None:
    operator.edit("wc -l <visits.jsonl >lines-before")
    command = operator.do("shoal swarm test-notify")
    operator.expect(command, "grep -c -m1 '/alerts.*test' <(tail -n +$(($(<lines-before) + 1)) visits.jsonl)", 1)


def _empty(operator: Operator, node: str) -> None:
    _excuse_database(operator, node)
    command = operator.do(f"shoal node drain --wait {node}")
    operator.expect(command, "docker ps --filter name=shop_ --format '{{.Names}}'", "", node)


def _excuse_database(operator: Operator, node: str) -> None:
    if node in operator.nodes_of("db"):
        operator.excuse(only_orders=True)
