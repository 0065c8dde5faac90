"""Backups, moves and restores of the database, and the losses that they are for."""

from __future__ import annotations

import shlex

from tests.system.chaos.operator import Operator
from tests.system.chaos.steps.opening import import_images
from tests.system.daemon import REPOSITORY
from tests.system.test_docs import blocks

BUSY = "under way"


def back_up(operator: Operator) -> None:
    operator.edit("touch before-backup")
    with operator.backing_up():
        command = operator.do("shoal volume backup shop_data", busy=BUSY)
    operator.expect(command, "find repository/snapshots -type f -newer before-backup -printf saved -quit", "saved")


def switch_backup_method(operator: Operator) -> None:
    """Change between dumps and copies of the files. Those are made by hand only, as they interrupt the database."""
    operator.edit(f"cp backups.{'dump' if operator.saves_files else 'files'}.yaml backups.yaml")
    operator.saves_files = not operator.saves_files
    operator.deploy()
    back_up(operator)


def rehearse(operator: Operator) -> None:
    operator.do("shoal volume rehearse shop_data", busy=BUSY)


def move_data(operator: Operator) -> None:
    node = operator.chance.choice(sorted(set(operator.nodes) - operator.nodes_of("db")))
    operator.excuse(only_orders=True)
    # a fault may defeat the move, or only the command
    line = f"shoal volume move shop_data {node}"
    command = operator.attempt(line) if operator.fault else operator.do(line, busy=BUSY)
    operator.expect(command, "docker volume inspect shop_data --format '{{.Name}}'", "shop_data", node)


def restore(operator: Operator) -> None:
    (home,), node = operator.nodes_of("db"), operator.chance.choice(operator.nodes)
    operator.excuse(only_orders=True)
    with operator.restoring():
        operator.do(f"shoal volume restore --node {node} shop_data", busy=BUSY)
    if node != home:
        # the outdated copy stays until somebody removes it, and no move may overwrite it
        operator.do("sh -c 'docker ps -aqf volume=shop_data | xargs -r docker rm; docker volume rm shop_data'", home)


def lose_disk(operator: Operator) -> None:
    """The database's host comes back with an empty disk for its volumes."""
    (node,) = operator.nodes_of("db")
    operator.excuse()
    with operator.restoring():
        operator.edit(f'shoal lab kill {node} && rm -r "$HOSTS/{node}/data/volumes/shop_data" && boot {node}')
    # the excuse for lost rows ends here: an empty database must not take orders that the restore would discard
    operator.edit("within 60 all_nodes_are_ready")
    operator.do(f"shoal volume restore --node {operator.chance.choice(operator.nodes)} shop_data", busy=BUSY)


def restore_snapshot(operator: Operator) -> None:
    """The provider puts the disk of the database's volumes back to a snapshot, and then undoes that."""
    (node,) = operator.nodes_of("db")
    disk, off, on = f'"$HOSTS/{node}/data/volumes"', f"shoal lab kill {node}", f"boot {node}"
    operator.excuse()
    operator.edit(f"{off} && cp -a {disk} {disk}.snapshot && {on}")
    operator.recovery.wait()
    operator.excuse()
    operator.edit(f"{off} && mv {disk} {disk}.newer && mv {disk}.snapshot {disk} && {on}")
    operator.edit(f"within 60 on {operator.manager} sh -c 'shoal status | grep -q \"shop_data.*back in time\"'")
    operator.edit(f"{off} && rm -r {disk} && mv {disk}.newer {disk} && {on}")


def deploy_second_checkout(operator: Operator) -> None:
    """Two people deploy a stack with a relative folder, each from their own copy of its file."""
    stack = f"notes{operator.number}"
    text = "services: {app: {image: busybox, init: true, command: sleep 9999, volumes: [./files:/files]}}"
    for person in ("ann", "bob"):
        operator.edit(f"mkdir -p {stack}/{person} && echo {shlex.quote(text)} >{stack}/{person}/compose.yaml")
        command = operator.do(
            f"shoal stack deploy -c {stack}/{person}/compose.yaml --resolve-image never --wait {stack}"
        )
        operator.do(f"shoal exec {stack}_app touch /files/{person}")
    operator.expect(command, f"shoal exec {stack}_app ls /files | xargs", "ann bob")
    operator.do(f"shoal stack rm --wait {stack}")


def lose_everything(operator: Operator) -> None:
    """Destroy all hosts, and follow "Recover when all nodes are lost" on new ones."""
    _, *recovering = blocks(REPOSITORY / "docs" / "how-to" / "recover-from-nothing.md")
    operator.deploy()
    operator.do("shoal volume backup --swarm", busy=BUSY)
    operator.excuse()
    with operator.restoring():
        operator.edit("replace_hosts")
    operator.manager = "m1"
    import_images(operator)
    state, _, volumes = "".join(recovering).partition("\n")
    operator.do(f"env ADDRESS=$NETWORK.1 bash -euc {shlex.quote(state)}")
    # the images were built anew
    operator.do("shoal stack deploy $FILES --accept-losses shop")
    operator.do(f"bash -euc {shlex.quote(volumes)}")
    operator.edit("learn_keys; join_hosts")
