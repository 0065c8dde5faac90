"""What the operator does with the project. As with Compose, replacing a service's only task interrupts the site."""

from __future__ import annotations

from tests.system.chaos.operator import Operator
from tests.system.chaos.project.checkout import image_commands
from tests.system.chaos.steps import Step, maintenance
from tests.system.chaos.steps.data import BUSY
from tests.system.chaos.steps.opening import set_up_swarm
from tests.system.chaos.witness.evidence import Command
from tests.system.chaos.witness.visitor import AUTHORITY, SITE

DEPLOY = "shoal stack deploy --wait --timeout 3m"
# without a registry, only this node can build on the base image
BUILDER = "m1"
DATA = ("./postgres", "shop_uploads")
TASKS = "docker stack ps -q --filter desired-state=running shop | sort | xargs"


def open_project(operator: Operator) -> None:
    for line in image_commands():
        operator.do(line, BUILDER)
    set_up_swarm(operator)
    operator.do("shoal swarm update --backup-all")
    # the nodes of a lab have the project's folder too, and the deployment would advise this
    operator.edit("sed -i 's/default.conf/&:ro/' compose.yaml")
    operator.edit("echo COMPOSE_FILE=compose.yaml:changes.yaml >.env")
    operator.section("services", "proxy", "deploy", "labels")["shoal.https"] = SITE
    _write_release(operator, operator.release)
    operator.expect_release(_deploy(operator), operator.release)
    operator.excuse()
    operator.do(f"shoal route authority >root.new && mv root.new {AUTHORITY}")


def _write_release(operator: Operator, number: str) -> None:
    operator.write_release(number)
    operator.edit("cp app.py code")


def _deploy(operator: Operator, flags: str = "") -> Command:
    operator.save()
    command = operator.do(f"{DEPLOY} {flags} shop", "" if "--build=false" in flags else BUILDER)
    operator.is_deployed = True
    return command


def release(operator: Operator) -> None:
    """Build, migrate with the new image while the old one serves, and release."""
    number = str(operator.number)
    _write_release(operator, number)
    built = operator.do("shoal stack build shop", BUILDER)
    operator.expect(built, "shoal stack run --build=false shop app python3 /code/gallery.py migrate", number)
    operator.excuse()
    operator.expect_any_release()
    command = _deploy(operator, "--build=false")
    operator.expect_release(command, number)
    operator.expect(command, f"within 60 eval 'visit {SITE} /uploads/receipt | grep -ow ^{number}'", number)


def undo_release(operator: Operator) -> None:
    before = operator.release
    release(operator)
    operator.expect_any_release()
    operator.expect_release(operator.do("shoal stack rollback shop"), before)
    _write_release(operator, before)
    operator.do("shoal stack build shop", BUILDER)
    operator.is_deployed = False


def deploy_unchanged(operator: Operator) -> None:
    before = operator.read(TASKS)
    operator.expect(_deploy(operator, "--build=false"), TASKS, before)


def edit_variable(operator: Operator) -> None:
    operator.edit(f"echo API_TOKEN=token-{operator.number} >>production.env")
    operator.excuse()
    operator.expect(
        _deploy(operator, "--build=false"), "shoal exec shop_worker printenv API_TOKEN", f"token-{operator.number}"
    )


def scale(operator: Operator) -> None:
    name = operator.chance.choice(["app", "worker", "proxy"])
    settings = operator.section("services", name)
    settings["scale"] = settings.get("scale", 1) % 3 + 1
    command = _deploy(operator, "--build=false")
    operator.expect(command, f"docker service ps shop_{name} | grep -c 'Running *Running'", settings["scale"])


def drain(operator: Operator) -> None:
    node = operator.chance.choice(operator.nodes)
    if any(node in operator.nodes_of(name) for name in ("app", "db", "redis")):
        operator.excuse()
    command = operator.do(f"shoal node drain --wait {node}")
    operator.expect(command, "docker ps --filter name=shop_ --format '{{.Names}}'", "", node)
    operator.do(f"docker node update --availability active {node}")


def reboot(operator: Operator) -> None:
    node = operator.chance.choice(operator.nodes)
    has_data = any(node in operator.nodes_of(name) for name in ("app", "db", "redis"))
    operator.excuse(only_node="" if has_data else node)
    operator.do(f"shoal lab reboot {node} && unlock {node}")


def back_up(operator: Operator) -> None:
    operator.excuse()
    with operator.backing_up():
        operator.do(f"shoal volume backup --rehearse {' '.join(DATA)}", busy=BUSY)


def restore(operator: Operator) -> None:
    operator.excuse()
    with operator.restoring():
        operator.do(f"shoal volume restore {operator.chance.choice(DATA)}", busy=BUSY)


def export_and_import(operator: Operator) -> None:
    """The application is stopped meanwhile, so no order may be lost."""
    operator.excuse()
    operator.do("shoal service scale shop_app=0")
    for name, file in zip(DATA, ("rows.tar", "files.tar"), strict=True):
        operator.do(f"shoal volume export {name} >{file}")
    operator.do("shoal volume import ./postgres rows.tar shop_uploads - <files.tar")
    _deploy(operator, "--build=false")


def break_import(operator: Operator) -> None:
    exported = operator.do("shoal volume export --consistency live shop_uploads >files.tar")
    operator.expect(exported, "shoal volume import shop_uploads <(head -c 4096 files.tar) >/dev/null; echo $?", 1)


def _is_deployed(operator: Operator) -> bool:
    return operator.is_deployed


def _can_import_all(operator: Operator) -> bool:
    return operator.is_deployed and operator.nodes_of("app") == operator.nodes_of("db")


PROJECT_STEPS = {
    step.take.__name__: step
    for step in (
        Step(release, 5),
        Step(undo_release, 1, _is_deployed, allows_fault=False),
        Step(deploy_unchanged, 6, _is_deployed, allows_fault=False),
        Step(edit_variable, 2),
        Step(scale, 7, _is_deployed),
        Step(drain, 5),
        Step(reboot, 2, allows_fault=False),
        Step(back_up, 2),
        Step(restore, 2, lambda operator: operator.backed_up_at is not None, allows_fault=False),
        Step(export_and_import, 2, _can_import_all, allows_fault=False, is_trouble=True),
        Step(break_import, 4, allows_fault=False),
        Step(maintenance.restart_daemon, 3, allows_fault=False),
        Step(maintenance.try_notification, 2),
    )
}
