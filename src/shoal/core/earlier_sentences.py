"""Reads facts out of the sentences of Shoal 0.6 and earlier, which sent and stored only the text. Pure.

For example, a node of 0.6 reports "task: non-zero exit (137): OOM killed", where a later one also sets the status's
`cause`. A manager of 0.6 drops that field, whoever has set it. So callers use the fact, and come here if it is missing.

The wording here is a frozen copy: never change it along with a message. Nodes of 0.6 parse the same sentences, so
those can only be reworded once such nodes can no longer be part of a swarm.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cache
from string import Formatter

from shoal.model.objects import TaskStatus
from shoal.model.rollouts import BlamedTask
from shoal.model.states import NodeCause, TaskCause
from shoal.model.status.remedies import RemedyStep
from shoal.model.status.waits import Wait, WaitKind

# why an undo has kept a service, and the warning about a backup's repository
EARLIER_RUNS_ONCE = "isn't undone, because it runs once"
EARLIER_MOVED_TEXT = "its secret has since named another address, where a restore may not find that backup"
EARLIER_LISTENS_ELSEWHERE = " (it listens on "
_NODE_CAUSES = {
    "the host is shutting down: handing its tasks over": NodeCause.HANDING_OVER,
    "the host is shutting down: stopping its containers": NodeCause.DRAINING,
    "the host has shut down": NodeCause.STOPPED,
    "the node is leaving the swarm": NodeCause.LEFT,
    'Node moved to "unknown" state due to leadership change in cluster': NodeCause.LEADER_CHANGED,
}
# A command stands in backticks, or fills the rest of its clause.
_COMMAND = re.compile(r"`([^`]+)`$|(?:^|(?<=: ))((?:shoal|docker|apt-get|sysctl|ufw|firewall-cmd|modprobe) [^`]+)$")
_SEMICOLON_OUTSIDE_BACKTICKS = re.compile(r"; (?=[^`]*(?:`[^`]*`[^`]*)*$)")
# the first that matches counts
_WAITS = {
    WaitKind.DATA_NODE: (
        "waits for node {node}, which has its {data} but {obstacle}; to start elsewhere without that data: docker "
        "service update --label-add shoal.stateful=false {service}"
    ),
    WaitKind.HEALTH: (
        "keeps failing its health check, and has {limit} to finish starting; if a slow start is normal, give the "
        "check a start_period"
    ),
    WaitKind.DATA_NODE_CONNECTING: "waits for node {node} to connect, which has its {data}",
    WaitKind.MISSING_DATA_WITH_COPIES: (
        "waits for its {data}, which is missing on {place}; to get it back: shoal volume restore {options}{quoted}; "
        "to start without that data: {command}; to use the copy on {others}, which may be outdated, add a constraint "
        "and: docker service update --label-add shoal.stateful=false {service}"
    ),
    WaitKind.MISSING_DATA: (
        "waits for its {data}, which is missing on {place}; to get it back: shoal volume restore {options}{quoted}; "
        "to start without that data: {command}"
    ),
    WaitKind.UNDEFINED_VOLUME: (
        "waits for a node that has its {data} from shared storage; on a node for this task, remove any local volume "
        "of that name, and create it with the same driver and options"
    ),
    WaitKind.DAMAGED_DATA: (
        "waits because its {data} on node {node} {damage}; to keep all data, {repair}; to go on from the last backup:"
        " shoal volume restore {quoted}; to go on with what is there now: shoal volume accept {quoted}; if that is "
        "normal, as for a cache or a spool: shoal volume accept --always {quoted}"
    ),
    WaitKind.DAMAGED_SELF_SAVED_DATA: (
        "waits because its {data} on node {node} {damage}; to keep all data, {repair}; to have the service fetch its "
        "latest data from its other members or its own backups, on {node}: {removal}; to let it start on what is "
        "there now: shoal volume accept {quoted}; if that is normal, as for a cache or a spool: shoal volume accept "
        "--always {quoted}"
    ),
    WaitKind.VOLUME_REPORT: "waits for node {node} to say whether it has a newer volume {subject}",
    WaitKind.CHOICE_OF_COPY: (
        "waits for a choice between the volumes {subject} on {node} and {other}, since the restored state can't tell "
        "which is newer; on the node with the older one, remove it: docker volume rm {subject} (if it is in use, "
        "first: docker ps -aqf volume={subject} | xargs docker rm)"
    ),
    WaitKind.MOVE: "waits while volume {subject} moves to node {node}",
    WaitKind.RESTORE: "waits while volume {subject} is restored on node {node}",
    WaitKind.OTHER_WRITER: (
        "waits for another writer, service {writer}, to stop using {data}; if {new} replaces {old}: docker service rm"
        " {old}; if both are meant to write, give one the label shoal.shared-data=true"
    ),
    WaitKind.STOPPING_WRITER: "waits for task {task} to stop, which uses its {data}",
    WaitKind.ADOPTION: "waits until its service is started: its volumes may still be in use elsewhere",
    WaitKind.MISSING_DEPENDENCY: "waits for service {subject}, which does not exist",
    WaitKind.UNDONE_DEPENDENCY: "waits for service {subject} to complete: its update was rolled back; deploy it again",
    WaitKind.DEPENDENCY: "waits for service {subject} {condition}",
    WaitKind.COMPANION_NODE: (
        "waits for node {node}, which has the other users of its volumes but {obstacle}; to start elsewhere with "
        "volumes of its own: docker service update --label-add shoal.stateful=false {subject}"
    ),
    WaitKind.WRITER_NODE: (
        "waits for node {node}, where service {subject} writes to the same volume, but that node {obstacle}; to let "
        "it run elsewhere, stop that service until this step has ended: shoal service scale {subject}=0; it stays "
        "off until you start it again: shoal service scale {subject}=1"
    ),
    WaitKind.LOWER_SLOT: "waits for slot {slot} to start",
    WaitKind.UNREACHABLE_WRITER: (
        "waits for node {node}, which is down but may still run the task before it; if that host is off, to start "
        "elsewhere: docker service update --label-add shoal.stateful=false {subject}"
    ),
    WaitKind.LEASE_END: "waits until the task before it has lost its lease on node {node}, which is down",
    WaitKind.NODE_RETURN: "waits for node {node}, which is down, for up to {limit}",
    WaitKind.MEMBER_NODE: (
        "waits for node {node}, which is down; if it is lost for good: shoal fleet replace {node} NEW_HOST"
    ),
    WaitKind.MAJORITY: (
        "has lost its data, and only a majority of ready members can rebuild it; to start without one, {step}"
    ),
    WaitKind.REBUILD: "waits while member {subject}.{slot} is rebuilt",
    WaitKind.FREE_NODE: "waits for a node that has no other member of its quorum",
    WaitKind.EMPTY_NODE: "waits for a node that has no other member and no outdated copy of its data; add a node",
}


def parse_node_cause(message: str) -> str:
    return _NODE_CAUSES.get(message, "")


def parse_task_cause(status: TaskStatus) -> str:
    if status.err.endswith("below its own limit: OOM killed"):
        return TaskCause.KILLED_BELOW_LIMIT
    if status.err.endswith("OOM killed"):
        return TaskCause.OUT_OF_MEMORY
    if "bind source path does not exist" in status.err:
        return TaskCause.MISSING_BIND_SOURCE
    if status.container is not None and status.err == f"task: non-zero exit ({status.container.exit_code})":
        return TaskCause.EXIT_CODE
    if status.message.startswith("accepts no connections on port"):
        return TaskCause.NOT_LISTENING
    return ""


def parse_blamed_task(reason: str, task_ids: Iterable[str]) -> BlamedTask | None:
    """Return the first of these tasks that the message of a failed rollout names."""
    for task_id in task_ids:
        if task_id in reason:
            return BlamedTask(id=task_id, text=reason.partition(task_id)[2].lstrip(": "))
    return None


def parse_closed_ports(text: str) -> tuple[int, ...]:
    return tuple(int(port) for port in text.split(", ") if port.isdecimal())


def parse_scaling_trigger(reason: str) -> str:
    """Return what follows the numbers in a reason such as "1 to 2: the range is 2-4"."""
    return reason.partition(": ")[2]


def says_started_empty(notice: str) -> bool:
    return notice.startswith("started without the data of")


def says_awaiting_promotion(message: str) -> bool:
    return message.startswith("awaiting promotion")


def steps_in(prose: str) -> tuple[RemedyStep, ...]:
    """Return the steps of a remedy that was sent in one line."""
    steps = []
    for clause in filter(None, _SEMICOLON_OUTSIDE_BACKTICKS.split(prose)):
        command = _COMMAND.search(clause)
        if command is None:
            steps.append(RemedyStep(clause))
        else:
            steps.append(RemedyStep(clause[: command.start()].strip(), command[1] or command[2]))
    return tuple(steps)


def parse_wait(message: str) -> Wait | None:
    """Return the wait that has this message. Nodes up to 0.4, and the API up to 0.6, pass on nothing else."""
    for kind in _WAITS:
        if match := _pattern(kind).fullmatch(message):
            details = match.groupdict()
            subject = details.pop("subject", "") or details.pop("data", "").partition(" ")[2]
            details.pop("quoted", None)
            return Wait(kind=kind.value, subject=subject, details=details)
    return None


@cache
def _pattern(kind: WaitKind) -> re.Pattern[str]:
    pattern, seen = "", set[str]()
    for literal, field, _, _ in Formatter().parse(_WAITS[kind]):
        pattern += re.escape(literal)
        if field:
            value = r"(--node \S+ )?" if field == "options" else ".*?"
            pattern += f"(?P={field})" if field in seen else f"(?P<{field}>{value})"
            seen.add(field)
    return re.compile(pattern)
