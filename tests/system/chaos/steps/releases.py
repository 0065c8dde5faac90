"""Good and bad releases, and the ways back."""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Iterator

from tests.system.chaos.operator import DEPLOY, Operator
from tests.system.chaos.witness.visitor import SITE

NEVER_LISTENS = {"command": ["sleep", "9999"], "stop_signal": "SIGKILL"}
FLAWS = {
    "crashes": {"command": ["false"]},
    "never listens": NEVER_LISTENS,
    "never listens, and has no health check": {**NEVER_LISTENS, "healthcheck": {"test": ["NONE"]}},
    "is unhealthy": {"healthcheck": {"test": ["CMD", "false"], "start_period": "0s", "interval": "500ms"}},
    # nothing listens there on a lab's node
    "can't be pulled": {"image": "127.0.0.1:5000/shop:missing"},
}
UPDATE_STATE = "docker service inspect --format '{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}'"


def release(operator: Operator) -> None:
    previous, new = operator.release, str(operator.number)
    operator.write_release(new)
    operator.expect_any_release()
    operator.expect_release(operator.deploy(), new)
    operator.rollback_to = previous


def release_bad(operator: Operator, service: str = "") -> None:
    """Deploy a mistake and take it out of the files again. An update that pauses is left so for the next steps."""
    chance, good, port = operator.chance, copy.deepcopy(operator.changes), operator.proxy_port
    service = operator.paused or service or chance.choice(["app", "app", "proxy"])
    operator.section("services", service).update(FLAWS[chance.choice(list(FLAWS))])
    settings = ("services", service, "deploy")
    operator.section(*settings, "update_config").update(
        failure_action=chance.choice(["pause", "rollback"]), monitor="3s"
    )
    operator.section(*settings, "labels")["shoal.update.progress-deadline"] = "5s"
    if service == "app":
        operator.write_release("bad")
    elif chance.random() < 0.5:
        _write_port(operator, 1000 + operator.number)
    command = operator.deploy(may_fail=True)
    # no such release can answer, so a success is always false
    operator.expect(command, f"visit {SITE} /release", "the new release")
    operator.recovery.wait()
    operator.paused = service if operator.read(f"{UPDATE_STATE} shop_{service}") == "paused" else ""
    operator.rollback_to = operator.release if operator.paused else ""
    operator.changes = good
    operator.write_release(operator.release)
    _write_port(operator, port)


def release_canary(operator: Operator) -> None:
    """Try a release in one replica, edit the service meanwhile, and then promote the release or give it up."""
    previous, new = operator.release, str(operator.number)
    with _labelled(operator, {"shoal.update.canary": "1"}):
        operator.write_release(new)
        operator.expect_any_release()
        operator.deploy()
        edit = operator.chance.choice(["--replicas 2", "--replicas 4", f"--label-add step={new}"])
        operator.expect(operator.do(f"shoal service update -q {edit} shop_app"), f"{UPDATE_STATE} shop_app", "paused")
        verb, expected = operator.chance.choice([("promote", new), ("rollback", previous)])
        operator.expect_release(operator.do(f"shoal service {verb} -q shop_app"), expected)
        operator.write_release(expected)
    operator.expect_release(operator.deploy(), expected)


def release_blue_green(operator: Operator) -> None:
    """Start a release beside the present one, which alone may answer until the promotion."""
    new = str(operator.number)
    with _labelled(operator, {"shoal.update.strategy": "blue-green", "shoal.update.canary": "100%"}):
        operator.write_release(new)
        operator.expect(operator.deploy(), f"{UPDATE_STATE} shop_app", "paused")
        operator.expect_any_release()
        operator.expect_release(operator.do("shoal service promote -q shop_app"), new)
    operator.expect_release(operator.deploy(), new)


def release_bad_in_stages(operator: Operator) -> None:
    labels = operator.chance.choice([{"shoal.update.canary": "1"}, {"shoal.update.strategy": "blue-green"}])
    with _labelled(operator, labels):
        release_bad(operator, "app")


@contextlib.contextmanager
def _labelled(operator: Operator, labels: dict[str, str]) -> Iterator[None]:
    """Have labels of the application in the files during a block."""
    operator.section("services", "app", "deploy", "labels").update(labels)
    yield
    for label in labels:
        del operator.changes["services"]["app"]["deploy"]["labels"][label]


def roll_back(operator: Operator) -> None:
    program, target = operator.chance.choice(["shoal", "docker"]), operator.rollback_to
    if target != operator.release:
        operator.expect_any_release()
    operator.expect_release(operator.do(f"{program} service rollback -q shop_{operator.paused or 'app'}"), target)
    operator.write_release(target)
    operator.is_deployed = False
    operator.paused = operator.rollback_to = ""


def undo_release(operator: Operator) -> None:
    previous = operator.release
    release(operator)
    operator.do("shoal stack history shop")
    operator.expect_any_release()
    operator.expect_release(operator.do("shoal stack rollback -q shop"), previous)
    operator.write_release(previous)
    operator.is_deployed, operator.rollback_to = False, ""


def crash_while_paused(operator: Operator) -> None:
    """The old tasks end before anybody has dealt with a bad release, as when they run out of memory."""
    with operator.recovery.fault(f"crash shop_{operator.paused}"):
        pass


def interrupt_release(operator: Operator) -> None:
    """Press Ctrl-C or lose the terminal, and deploy again, either at once or when the swarm is at rest."""
    signal, seconds = operator.chance.choice(["INT", "HUP", "KILL"]), operator.chance.uniform(0.3, 4)
    operator.write_release(str(operator.number))
    operator.save()
    operator.expect_any_release()
    operator.attempt(f"timeout --signal {signal} {seconds:.1f} {DEPLOY}")
    if operator.chance.random() < 0.5:
        operator.recovery.wait()
    release(operator)


def deploy_unchanged(operator: Operator) -> None:
    operator.expect_release(operator.deploy(), operator.release)


def change_port(operator: Operator) -> None:
    _write_port(operator, 1000 + operator.number)
    check = "docker service inspect shop_proxy --format '{{range .Endpoint.Ports}}{{.TargetPort}}{{end}}'"
    operator.expect(operator.deploy(), check, operator.proxy_port)


def restart_service(operator: Operator) -> None:
    service = operator.chance.choice(["shop_app", "shop_proxy"])
    tasks = f"docker service ps -q --filter desired-state=running {service}"
    operator.edit(f"on {operator.manager} {tasks} | sort >old-tasks")
    command = operator.do(f"docker service update -q --force {service}")
    operator.rollback_to = ""
    # Docker's client also exits with 0 after an update that a fault has rolled back
    if not operator.read(f"{UPDATE_STATE} {service}").startswith("rollback"):
        operator.expect(command, f"{tasks} | sort | comm -12 - old-tasks", "")


def _write_port(operator: Operator, port: int) -> None:
    """Change the port behind the proxy's published one."""
    if port != operator.proxy_port:
        operator.edit(f"sed -i 's/listen .*;/listen {port};/' proxy.conf")
        operator.edit(f"sed -i -E 's/8080:[0-9]+/8080:{port}/; s,(:[0-9]+)?/ping,:{port}/ping,' compose.yaml")
        operator.proxy_port = port
