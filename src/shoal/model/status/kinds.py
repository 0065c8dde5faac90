"""The kinds of findings. Programs rely on their names, and the reference of findings is generated from this table."""

from __future__ import annotations

from shoal.model.base import Struct


class Kind(Struct):
    """`title`: a heading for the dashboard. `meaning`, `advice`: Markdown for the reference."""

    title: str
    meaning: str
    advice: str


KINDS: dict[str, Kind] = {}


def _kind(name: str, *, title: str, meaning: str, advice: str) -> str:
    KINDS[name] = Kind(title=title, meaning=meaning, advice=advice)
    return name


# -- services

RELEASE = _kind(
    "release",
    title="A release has failed",
    meaning="An update was rolled back automatically, or paused after a failure.",
    advice="Deploy a fix, or accept the rollback with `shoal service update NAME`.",
)
REPLICAS = _kind(
    "replicas",
    title="Tasks are missing",
    meaning="A service runs fewer tasks than it should.",
    advice="`shoal service ps --no-trunc NAME` says what each task waits for or why it ended.",
)
CRASHES = _kind(
    "crashes",
    title="A service keeps crashing",
    meaning="Tasks of the current release have failed three times within 15 minutes, or one has run out of "
    "memory. It is over when they have run for 5 minutes, or another release runs. A risk for a day "
    "afterwards, and after three failures within a day.",
    advice="Read `shoal service logs NAME`. Raise `--limit-memory` if tasks are killed at that limit.",
)
UPDATE = _kind(
    "update",
    title="An update stands still",
    meaning="A new task of an update has found no node for 3 minutes, or hasn't come up 4 minutes after its start"
    " period and stop grace period. A risk while a canary awaits promotion.",
    advice="Remove what `shoal service ps --no-trunc NAME` says it waits for, or run `shoal service rollback NAME`.",
)
JOB = _kind(
    "job",
    title="A job has failed or is overdue",
    meaning="A run has failed for good or three times, or was missed because the swarm had no leader. A run that "
    "can't start, was interrupted, or is unfinished when the next is due is a risk for 3 minutes, then a "
    "failure. It is over when a run succeeds.",
    advice="Read `shoal service logs NAME`, then run it again with `shoal service update --force NAME`.",
)
REGISTRY = _kind(
    "registry",
    title="A tag can't be followed",
    meaning="A service that follows its tag has failed to ask its registry: a risk at first, a failure from the "
    "third time in a row.",
    advice="To renew credentials, log in and run `shoal service update --with-registry-auth NAME`.",
)

MEMBERS = _kind(
    "members",
    title="A quorum needs attention",
    meaning="An update, a drain or scaling down waits, because it would cost a service the majority of its members. "
    "A risk if it has fewer than three, or several on one node.",
    advice="Repair the members that aren't ready; `shoal service ps --no-trunc NAME` says why they aren't.",
)
PRIMARY = _kind(
    "primary",
    title="A service has no primary",
    meaning="No ready task passes the check in `shoal.primary`, so the service's name leads nowhere.",
    advice="Read `shoal service logs NAME`, and try the check's command in each task.",
)

# -- routes

ROUTE = _kind(
    "route",
    title="Requests fail",
    meaning="A route has no task and doesn't sleep, a task doesn't listen on its route's port or has closed a "
    "published one, or most requests get a 5xx status or no answer. That takes at least three requests, "
    "and is over when requests succeed or the service is updated. A risk if an older service has the same"
    " route. Also a failure: one task has left requests unanswered for 30 seconds while others answer; "
    "or for a minute, at least ten requests and 5% of all (`--https-error-share`) or most of one task's have failed.",
    advice="Read `shoal service logs NAME`. Check `--https-port`, and that the server listens on 0.0.0.0. A "
    "health check lets the swarm replace such tasks.",
)
SLOW = _kind(
    "slow",
    title="A route is slow",
    meaning="A risk: for a minute, half of a route's answers, and at least ten, have taken 5 seconds or more to begin.",
    advice="`shoal route logs` lists the slow requests. Accept the finding if the service uses long polling.",
)
CERTIFICATE = _kind(
    "certificate",
    title="A certificate needs attention",
    meaning="An order for a route's certificate has failed, or a certificate is invalid or about to expire.",
    advice="Let the name point to a node and run `shoal route renew HOST`, or update the certificate's secret.",
)
GATEWAY = _kind(
    "gateway",
    title="A node doesn't serve all routes",
    meaning="A node's HAProxy is missing, can't start or doesn't answer, is at its limit of connections, "
    "or its version has no routes.",
    advice="Run `shoal doctor` on that node.",
)

# -- nodes and the swarm

NODE = _kind(
    "node",
    title="A node is down",
    meaning="A node that isn't drained is down.",
    advice="Start its host and `shoald`, or retire it with `shoal node update --availability drain NAME`.",
)
CLONE = _kind(
    "clone",
    title="Two hosts claim to be one node",
    meaning="A copy of a node's disk runs on a further host, which the swarm refuses. It is over within a minute "
    "after that host stops asking.",
    advice="Switch the refused host off, or run `shoal swarm leave --force` there.",
)
QUORUM = _kind(
    "quorum",
    title="The majority is at risk",
    meaning="The swarm has no leader, a connected manager can't vote, or managers are missing and one more failure "
    "would cost the majority. A risk if a swarm of several nodes has fewer than three managers.",
    advice="Bring the missing managers back, or demote them and promote other nodes.",
)
ADDRESS = _kind(
    "address",
    title="The floating address fails",
    meaning="No node can hold the floating address, or its job doesn't exist.",
    advice="Correct `--address` or `--address-job` with `shoal swarm update`.",
)
LOOP = _kind(
    "loop",
    title="The leader keeps failing",
    meaning="One of the leader's control loops, such as the scheduler, has failed at the same step for 2 minutes. "
    "If the finding names an object, such as a service, the loop goes on with the others.",
    advice="Read the log of the leader's `shoald`. A traceback there is a bug in Shoal.",
)
DISK = _kind(
    "disk",
    title="A disk is nearly full or fails",
    meaning="The filesystem of a node's data, images or volumes has used 90% of its space or inodes after collecting "
    "images; that is over below 87%. Or one that the node or its containers write to refuses a write, or doesn't "
    "finish it in 25 seconds. A risk if three flushes in a row take over a second.",
    advice="See `shoal system df` on that node. Remove what isn't needed, or enlarge the disk. If writes fail for "
    "another reason, read the kernel's log.",
)
MEMORY = _kind(
    "memory",
    title="Memory runs out",
    meaning="Processes were killed because a node ran out of memory, or a child process at its task's limit. "
    "A failure for 5 minutes, then a risk for a day. Also a risk: containers leave their host no reserve.",
    advice="Give the service that the remedy names a `--limit-memory` that fits, or add memory.",
)
PATH = _kind(
    "path",
    title="Nodes can't reach each other",
    meaning="Packets of overlay networks don't get from one node to another, or only small ones do.",
    advice="Open the UDP port that the finding names, or correct the MTU. `shoal doctor` tests it at once.",
)
HOST = _kind(
    "host",
    title="A host has a problem",
    meaning="A node's check of itself has failed: its firewall drops containers' packets, or a helper process is "
    "dead, or containers use up their process ids. "
    "Other problems, such as a pending reboot, a wrong clock or a port conflict, are risks.",
    advice="Run `shoal doctor` on that node.",
)
UNCHECKED = _kind(
    "unchecked",
    title="A node isn't checked",
    meaning="Unknown: a node hasn't connected to a new leader yet, runs a version that doesn't check itself, or "
    "doesn't answer the leader's checks. The last becomes a failure after 4 minutes.",
    advice="Upgrade the node, or read the log of its `shoald`.",
)
SUBNET = _kind(
    "subnet",
    title="A network hides hosts",
    meaning="The subnet of an overlay network overlaps a route of a node's host. A risk if the route is the wider one.",
    advice="Remove the network and create it again.",
)
HEARTBEAT = _kind(
    "heartbeat",
    title="The heartbeat is missing",
    meaning="The heartbeat's receiver doesn't accept calls. A risk if the swarm has a webhook but no heartbeat.",
    advice="Check the address in its secret, or set one with `shoal swarm update --notify-heartbeat SECRET`.",
)
NOTIFY = _kind(
    "notify",
    title="Notifications don't arrive",
    meaning="The webhook doesn't accept messages.",
    advice="Check the address in its secret, then run `shoal swarm test-notify`.",
)

# -- data

DATA = _kind(
    "data",
    title="A task lacks its data",
    meaning="A task waits for the node that has its data, for a missing volume or for another writer, "
    "has started without its data, or has left a volume "
    "behind. Or a volume or folder was emptied, replaced or put back in time, or has copies that nobody asked for. "
    "A risk if the service has `shoal.stateful=false`.",
    advice="Bring that node back, return to it with a constraint, restore a backup, or use "
    "`shoal volume accept VOLUME`.",
)
UNPROTECTED = _kind(
    "unprotected",
    title="Data has no backup",
    meaning="A risk: a service writes to a volume or folder that is in no backup.",
    advice="`shoal volume ls --swarm` lists all data. Back it up, or opt out with the label `shoal.backup.skip`.",
)
DATA_RISK = _kind(
    "data-risk",
    title="Data is at risk",
    meaning="A risk: a task would start without its data if its node failed, reads another copy of a volume "
    "than its writer has, two tasks write to a volume during updates, or a copy of a volume is unused.",
    advice="Give the service the label `shoal.stateful=true` and the update order `stop-first`.",
)
MOVE = _kind(
    "move",
    title="A volume wasn't moved",
    meaning="A drain has failed to move a volume.",
    advice="Remove the cause, then run `shoal node drain --wait NODE`.",
)

# -- backups

BACKUP = _kind(
    "backup",
    title="A backup needs attention",
    meaning="The last backup or its rehearsal has failed, one is overdue, or all are on hold in a restored swarm. "
    "A risk if none has succeeded or been restored yet, the last one had a warning, or a recipe's image is old.",
    advice="Remove the cause, then run `shoal volume backup VOLUME` or `shoal volume rehearse VOLUME`.",
)
BACKUP_ENDED = _kind(
    "backup-ended",
    title="Backups have ended",
    meaning="Data that still exists has lost its backups or their schedule: through a deployment, an update, a "
    "rollback or the removal of its service.",
    advice="Set them up again, remove the data, or confirm it with `shoal finding accept backup-ended VOLUME`.",
)

# -- access

EXPOSED = _kind(
    "exposed",
    title="A database is public",
    meaning="A risk: a service publishes the port of a database on all addresses, or on a public one.",
    advice="Remove the port, or limit it to an address such as 127.0.0.1. If a firewall in front of the hosts "
    "closes it, run `shoal finding accept exposed NAME`.",
)
ROTATION = _kind(
    "rotation",
    title="A new root certificate waits",
    meaning="`shoal swarm ca --rotate` waits for a node that is down, even a drained one. The old root is trusted "
    "until every node has a new certificate.",
    advice="Start that node, or remove it with `shoal node rm NAME`.",
)
TOKEN = _kind(
    "token",
    title="A token expires",
    meaning="A risk two weeks before a token expires, and a failure from three days before. "
    "One that was made for two weeks or less stays a risk.",
    advice="Give its user a new one from `shoal token create NEW_NAME`, then run `shoal token rm NAME`.",
)
