"""The table of waits: what users are told about each kind, and whether it ends without them."""

from __future__ import annotations

import shlex
from typing import NamedTuple

from shoal.core.tasks.data_texts import removal_advice, removal_steps, source_text, way_out
from shoal.model.objects import Task
from shoal.model.states import TaskState
from shoal.model.status.remedies import Loss, RemedyStep, as_prose
from shoal.model.status.waits import Wait, WaitKind
from shoal.model.volumes.stamps import EMPTIED_IN_USE, Damage


class _Meaning(NamedTuple):
    """The texts can mention a wait's details and its subject: as `subject`, as `data`, or `quoted` for a shell."""

    text: str
    steps: tuple[RemedyStep, ...] = ()
    needs_person: bool = False


_WAY_OUT = way_out("{service}")
_MISSING = "waits for its {data}, which is missing on {place}"
_DAMAGED = "waits because its {data} on node {node} {damage}"
_FOR_GOOD = RemedyStep("if that is normal, as for a cache or a spool:", "shoal volume accept --always {quoted}")
_RESTORE = (
    RemedyStep("to get it back:", "shoal volume restore {options}{quoted}", Loss.SINCE_BACKUP),
    RemedyStep("to start without that data:", "{command}", Loss.EVERYTHING),
)
_MEANINGS: dict[str, _Meaning] = {
    WaitKind.DATA_NODE: _Meaning(
        "waits for node {node}, which has its {data} but {obstacle}",
        (RemedyStep("to start elsewhere without that data:", _WAY_OUT, Loss.EVERYTHING),),
        needs_person=True,
    ),
    WaitKind.HEALTH: _Meaning(
        "keeps failing its health check, and has {limit} to finish starting",
        (RemedyStep("if a slow start is normal, give the check a start_period"),),
    ),
    WaitKind.DATA_NODE_CONNECTING: _Meaning("waits for node {node} to connect, which has its {data}"),
    WaitKind.MISSING_DATA_WITH_COPIES: _Meaning(
        _MISSING,
        (*_RESTORE, RemedyStep("to use the copy on {others}, which may be outdated, add a constraint and:", _WAY_OUT)),
        needs_person=True,
    ),
    WaitKind.MISSING_DATA: _Meaning(_MISSING, _RESTORE, needs_person=True),
    WaitKind.UNDEFINED_VOLUME: _Meaning(
        "waits for a node that has its {data} from shared storage",
        (
            RemedyStep(
                "on a node for this task, remove any local volume of that name, and create it with the same driver and "
                "options"
            ),
        ),
        needs_person=True,
    ),
    WaitKind.DAMAGED_DATA: _Meaning(
        _DAMAGED,
        (
            RemedyStep("to keep all data, {repair}"),
            RemedyStep("to go on from the last backup:", "shoal volume restore {quoted}", Loss.SINCE_BACKUP),
            RemedyStep("to go on with what is there now:", "shoal volume accept {quoted}"),
            _FOR_GOOD,
        ),
        needs_person=True,
    ),
    WaitKind.DAMAGED_SELF_SAVED_DATA: _Meaning(
        _DAMAGED,
        (
            RemedyStep("to keep all data, {repair}"),
            RemedyStep(
                "to have the service fetch its latest data from its other members or its own backups, on {node}:",
                "{removal}",
            ),
            RemedyStep("to let it start on what is there now:", "shoal volume accept {quoted}"),
            _FOR_GOOD,
        ),
        needs_person=True,
    ),
    WaitKind.VOLUME_REPORT: _Meaning("waits for node {node} to say whether it has a newer volume {subject}"),
    WaitKind.CHOICE_OF_COPY: _Meaning(
        "waits for a choice between the volumes {subject} on {node} and {other}, "
        "since the restored state can't tell which is newer",
        (RemedyStep("on the node with the older one, remove it:", removal_advice("{subject}")),),
        needs_person=True,
    ),
    WaitKind.MOVE: _Meaning("waits while volume {subject} moves to node {node}"),
    WaitKind.RESTORE: _Meaning("waits while volume {subject} is restored on node {node}"),
    WaitKind.OTHER_WRITER: _Meaning(
        "waits for another writer, service {writer}, to stop using {data}",
        (
            RemedyStep("if {new} replaces {old}:", "docker service rm {old}"),
            RemedyStep("if both are meant to write, give one the label shoal.shared-data=true"),
        ),
        needs_person=True,
    ),
    WaitKind.STOPPING_WRITER: _Meaning("waits for task {task} to stop, which uses its {data}"),
    WaitKind.ADOPTION: _Meaning("waits until its service is started: its volumes may still be in use elsewhere"),
    WaitKind.MISSING_DEPENDENCY: _Meaning("waits for service {subject}, which does not exist", needs_person=True),
    WaitKind.UNDONE_DEPENDENCY: _Meaning(
        "waits for service {subject} to complete: its update was rolled back",
        (RemedyStep("deploy it again"),),
        needs_person=True,
    ),
    WaitKind.DEPENDENCY: _Meaning("waits for service {subject} {condition}"),
    WaitKind.COMPANION_NODE: _Meaning(
        "waits for node {node}, which has the other users of its volumes but {obstacle}",
        (RemedyStep("to start elsewhere with volumes of its own:", way_out("{subject}"), Loss.EVERYTHING),),
        needs_person=True,
    ),
    WaitKind.WRITER_NODE: _Meaning(
        "waits for node {node}, where service {subject} writes to the same volume, but that node {obstacle}",
        (
            RemedyStep(
                "to let it run elsewhere, stop that service until this step has ended:",
                "shoal service scale {subject}=0",
            ),
            RemedyStep("it stays off until you start it again:", "shoal service scale {subject}=1"),
        ),
        needs_person=True,
    ),
    WaitKind.LOWER_SLOT: _Meaning("waits for slot {slot} to start"),
    WaitKind.UNREACHABLE_WRITER: _Meaning(
        "waits for node {node}, which is down but may still run the task before it",
        (RemedyStep("if that host is off, to start elsewhere:", way_out("{subject}")),),
        needs_person=True,
    ),
    WaitKind.LEASE_END: _Meaning("waits until the task before it has lost its lease on node {node}, which is down"),
    WaitKind.NODE_RETURN: _Meaning("waits for node {node}, which is down, for up to {limit}"),
    WaitKind.MEMBER_NODE: _Meaning(
        "waits for node {node}, which is down",
        (RemedyStep("if it is lost for good:", "shoal fleet replace {node} NEW_HOST"),),
        needs_person=True,
    ),
    WaitKind.MAJORITY: _Meaning(
        "has lost its data, and only a majority of ready members can rebuild it",
        (RemedyStep("to start without one, {step}"),),
        needs_person=True,
    ),
    WaitKind.REBUILD: _Meaning("waits while member {subject}.{slot} is rebuilt"),
    WaitKind.FREE_NODE: _Meaning("waits for a node that has no other member of its quorum", needs_person=True),
    WaitKind.EMPTY_NODE: _Meaning(
        "waits for a node that has no other member and no outdated copy of its data",
        (RemedyStep("add a node"),),
        needs_person=True,
    ),
}
# what has happened, and how it is undone
_DAMAGES: dict[str, tuple[str, str]] = {
    Damage.UNMOUNTED: ("is on a disk that is not mounted", "mount that disk"),
    Damage.EMPTIED: ("has been emptied", "put its files back"),
    EMPTIED_IN_USE: ("has been emptied while a task was using it", "put its files back, and accept them if this stays"),
    Damage.REPLACED: ("has been replaced by another directory", "put back or mount the original directory"),
    Damage.OLDER: ("has gone back in time", "bring back the disk or directory that a snapshot or copy has replaced"),
    Damage.DETACHED: (
        "was replaced under a running task, and lacks what that task has written since",
        "scale its services to 0, stop shoald, and put the original directory back",
    ),
}
FOR_DEPENDENCY = (WaitKind.DEPENDENCY, WaitKind.UNDONE_DEPENDENCY)
FOR_DAMAGED_DATA = (WaitKind.DAMAGED_DATA, WaitKind.DAMAGED_SELF_SAVED_DATA)
FOR_MISSING_DATA = (WaitKind.MISSING_DATA, WaitKind.MISSING_DATA_WITH_COPIES)


def new_wait(kind: WaitKind, subject: str, **details: str) -> Wait:
    return Wait(kind=kind.value, subject=subject, details=details)


def damage_wait(source: str, node: str, damage: str, *, is_self_saved: bool = False) -> Wait:
    """`is_self_saved`: its service has `shoal.backup.external`, so Shoal has no backup to restore."""
    text, repair = _DAMAGES[damage]
    if is_self_saved:
        removal = shlex.join(["mv", source, f"{source}.damaged"]) if source.startswith("/") else removal_advice(source)
        return new_wait(
            WaitKind.DAMAGED_SELF_SAVED_DATA, source, node=node, damage=text, repair=repair, removal=removal
        )
    return new_wait(WaitKind.DAMAGED_DATA, source, node=node, damage=text, repair=repair)


def needs_person(wait: Wait) -> bool:
    return _MEANINGS[wait.kind].needs_person


def wait_text(wait: Wait) -> str:
    return _filled(_MEANINGS[wait.kind].text, wait)


def wait_remedy(wait: Wait) -> str:
    return _filled(as_prose(_MEANINGS[wait.kind].steps), wait)


def wait_steps(wait: Wait) -> list[RemedyStep]:
    steps = []
    for text, command, loss in _MEANINGS[wait.kind].steps:
        step = RemedyStep(_filled(text, wait), _filled(command, wait), loss)
        # the messages have these two commands in one clause
        steps += removal_steps(step.text, wait.subject) if step.command == removal_advice(wait.subject) else [step]
    return steps


def wait_message(wait: Wait) -> str:
    """Return what Docker's API shows as the error of a task that waits."""
    return _filled(_template(wait.kind), wait)


def wait_of(task: Task, *kinds: WaitKind) -> Wait | None:
    """Return what a task waits for, if that is one of `kinds`. Without `kinds`, return any wait."""
    if not task.is_wanted or task.status.state >= TaskState.RUNNING or not task.status.err:
        return None
    wait = task.status.wait
    return wait if wait is not None and wait.kind in (kinds or _MEANINGS) else None


def _template(kind: str) -> str:
    text, steps, _ = _MEANINGS[kind]
    return as_prose((RemedyStep(text), *steps))


def _filled(template: str, wait: Wait) -> str:
    subject = wait.subject
    return template.format(subject=subject, data=source_text(subject), quoted=shlex.quote(subject), **wait.details)
