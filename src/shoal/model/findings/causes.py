"""The table of causes. Findings, `shoal doctor`, notifications, incidents and the reference all come from it."""

from __future__ import annotations

from shoal.model.findings.cause import Cause
from shoal.model.status import kinds
from shoal.model.status.finding import RISK, UNKNOWN
from shoal.model.status.remedies import RemedyStep

NO_ANSWER, ERRORS = "is down", "fails for some visitors"
SEE_LOGS = RemedyStep("see", "shoal service logs {name}")
SEE_TASKS = RemedyStep("see", "shoal service ps --no-trunc {name}")
_START_HOST = RemedyStep("start its host and shoald")
_GIVE_UP = RemedyStep("to give it up,", "shoal service rollback {name}")
_DOCTOR = RemedyStep("on that node, run", "shoal doctor")
_SEE_LINKS = RemedyStep("see", "shoal node links")
_ROUTE = "{route} of service {name}"

# fmt: off
# -- nodes and the swarm

NODE_DOWN = Cause("node-down", kinds.NODE, "node {name} is down: {why}{affected}",
    meaning="A node that isn't drained is down.",
    steps=(_START_HOST, RemedyStep("or retire it with", "shoal node update --availability drain {reference}")),
    over="node {name} is no longer missing", may_pass=True)
CLONE = Cause("clone", kinds.CLONE,
    "two hosts claim to be node {name}: the swarm uses the one at {original}, and refuses the one at {clone}",
    meaning="A copy of a node's disk runs on a further host. It is over within a minute after that host stops asking.",
    steps=(RemedyStep("switch {clone} off, or run there", "shoal swarm leave --force"),
           RemedyStep("to keep that host instead, switch {original} off, "
                      "then delete swarm/{file} in the data directory of "
                      "{clone} and restart its shoald")),
    over="the host at {clone} is no longer refused as a clone of node {name}")
NO_LEADER = Cause("no-leader", kinds.QUORUM,
    "the swarm has no leader: no task is started or repaired, and this list may be outdated{affected}{leases}",
    meaning="The manager that was asked knows no leader.",
    steps=(RemedyStep("start more than half of the managers"),
           RemedyStep("to see which can be reached, and failed disks, run", "shoal doctor")), key="leader")
LAST_MAJORITY = Cause("last-majority", kinds.QUORUM,
    "one more failure would cost the majority: {up} of {managers} managers are up, without {missing}",
    meaning="Managers are missing, and one more failure would cost the majority.",
    steps=(RemedyStep("bring the missing managers back, or demote them and promote other nodes"),),
    explained_by=(NODE_DOWN,), effect="{up} of {managers} managers are left, a bare majority: don't restart another",
    over="the majority of managers is no longer at risk", key="", may_pass=True)
LOST_VOTE = Cause("lost-vote", kinds.QUORUM, "manager {name} can't vote, although its node is connected",
    meaning="A manager's node is connected, but it takes no part in decisions.",
    steps=(RemedyStep("its disk may have failed, or the leader can't connect to it"), _DOCTOR),
    explained_by=(LAST_MAJORITY,), effect="manager {name} is connected, but can't vote: its disk may have failed",
    over="the vote of manager {name} is no longer missing", may_pass=True)
FEW_MANAGERS = Cause("few-managers", kinds.QUORUM,
    "the swarm has no manager to spare: it has {managers}, and repairs nothing while one is away",
    meaning="A swarm of several nodes has fewer than three managers.",
    steps=(RemedyStep("have three managers"), RemedyStep("run", "shoal node promote {workers}")), severity=RISK, key="")
STALLED_ROTATION = Cause("stalled-rotation", kinds.ROTATION,
    "the rotation of the root certificate waits for node {name}, which is down: the old root is still trusted",
    meaning="`shoal swarm ca --rotate` waits for a node that is down, even a drained one.",
    steps=(_START_HOST, RemedyStep("if it is gone for good, run", "shoal node demote {manager}"),
           RemedyStep("if it won't return, and its data is restored elsewhere, run", "shoal node rm {reference}")),
    over="the rotation of the root certificate no longer waits for node {name}", may_pass=True)
NO_ADDRESS_HOLDER = Cause("no-address-holder", kinds.ADDRESS, "no node holds the floating address: {why}",
    meaning="No node can hold the floating address.",
    steps=(RemedyStep("remove the cause, or correct it with", "shoal swarm update --address ADDRESS"),),
    over="a node holds the floating address again", key="holder", may_pass=True)
NO_ADDRESS_JOB = Cause("no-address-job", kinds.ADDRESS,
    "nobody is told when the floating address moves: there is no replicated job {job}",
    meaning="The job of the floating address doesn't exist.",
    steps=(RemedyStep("deploy that job, or name another with", "shoal swarm update --address-job JOB"),),
    over="the job of the floating address is no longer missing", key="job", may_pass=True)
FAILING_LOOP = Cause("failing-loop", kinds.LOOP, "the leader keeps failing at {step}: {why}",
    meaning="A control loop, such as the scheduler, has failed at the same step for 2 minutes. It goes on with other "
    "objects. A traceback in the log is a bug in Shoal.",
    steps=(RemedyStep("on the leader, read", "journalctl -u shoald"),),
    over="the leader no longer fails at {step}", may_pass=True)
FULL_DISK = Cause("full-disk", kinds.DISK, "a disk of node {name} is nearly full: {why}",
    meaning="The filesystem of a node's data, images or volumes has used 90% of its space or inodes after collecting "
    "images. It is over below 87%.",
    steps=(RemedyStep("on that node, see", "shoal system df"),
           RemedyStep("remove what isn't needed, or enlarge the disk")),
    over="the disks of node {name} have space again")
FAILING_DISK = Cause("failing-disk", kinds.DISK, "a disk of node {name} {what}: {why}{affected}",
    meaning="A filesystem that the node or its containers write to refuses a write, or doesn't finish it in 25 "
    "seconds: read the kernel's log. A risk if three flushes in a row take over a second.",
    over="the disks of node {name} take writes again")
NO_MEMORY = Cause("no-memory", kinds.MEMORY, "node {node} {why}",
    meaning="Processes were killed because a node ran out of memory, or a child process at its task's limit. A failure "
    "for 5 minutes, then a risk for a day. Also a risk: containers leave their host no reserve.",
    over="{place} no longer runs out of memory")
BROKEN_PATH = Cause("broken-path", kinds.PATH, "from node {start} to {end}: {why}{affected}",
    meaning="Packets of overlay networks don't get from one node to another, or only small ones do.",
    steps=(_SEE_LINKS,), over="the path between nodes {ends} no longer fails", may_pass=True)
BAD_LINK = Cause("bad-link", kinds.LINK, "the link between nodes {ends} {faults}",
    meaning="For two minutes, a link has lost about 5% of its packets in each direction, or more in a shorter time. "
    "Or it has dropped out three times in ten minutes.",
    steps=(_SEE_LINKS, RemedyStep("tell the hosts' providers; restarting services won't help")),
    severity=RISK, check="link between {ends}", may_pass=True)
INDIRECT_LEADER = Cause("indirect-leader", kinds.LINK, "node {name} reaches the leader only through {intermediary}",
    meaning="Another manager passes a node's connections on to the leader. The node tries again every minute.",
    steps=(RemedyStep("allow the managers' TCP port, by default 2377, between all nodes"), _DOCTOR),
    severity=RISK, check="link from {name} to the leader", may_pass=True)
HOST_PROBLEM = Cause("host-problem", kinds.HOST, "{check} on {name}: {why}",
    meaning="A node's firewall drops containers' packets, a helper process is dead, or containers use up their process "
    "ids. Other problems, such as a pending reboot, a wrong clock or a port conflict, are risks.",
    over="{check} on {name}: the problem is gone", check="{check} on {name}", key="{id}/{check}", may_pass=True)
_UNKNOWN_STATE = "the state of node {name}, its network and its routes is unknown: {why}"
UNCHECKED_NODE = Cause("unchecked-node", kinds.UNCHECKED, _UNKNOWN_STATE,
    meaning="A node hasn't connected to a new leader yet, or doesn't answer.",
    steps=(_DOCTOR,), severity=UNKNOWN, may_pass=True)
SILENT_NODE = Cause("silent-node", kinds.UNCHECKED, _UNKNOWN_STATE,
    meaning="A node hasn't answered the leader's checks for 4 minutes.",
    steps=(_DOCTOR, RemedyStep("read the log of its shoald")),
    over="node {name} no longer ignores the leader's checks", may_pass=True)
OVERLAPPING_SUBNET = Cause("overlapping-subnet", kinds.SUBNET, "network {name}: its subnet {subnet} overlaps the route "
    "{route} of {nodes}: its containers can't reach hosts at those addresses",
    meaning="The subnet of an overlay network overlaps a route of a node's host. A risk if the route is the wider one.",
    steps=(RemedyStep("remove and recreate the network: it gets a subnet that no node has a route to"),
           RemedyStep("to create the ingress network:", "docker network create --ingress -d overlay {ingress}")),
    over="network {name} no longer overlaps the route {route}", check="network {name}", key="{id}/{subnet}/{route}")
NO_HEARTBEAT = Cause("no-heartbeat", kinds.HEARTBEAT,
    "the swarm has no heartbeat: if all managers stop, nobody is told",
    meaning="The swarm has a webhook, but no heartbeat.",
    steps=(RemedyStep("", "shoal swarm update --notify-heartbeat SECRET"),), severity=RISK, key="")
FAILING_HEARTBEAT = Cause("failing-heartbeat", kinds.HEARTBEAT, "the heartbeat fails: {why}",
    meaning="The heartbeat's receiver doesn't accept calls.",
    steps=(RemedyStep("check the receiver, or correct its address with", "shoal secret update {secret} -"),),
    over="the heartbeat no longer fails", key="", may_pass=True)
UNDELIVERED = Cause("undelivered", kinds.NOTIFY, "{notifications} could not be delivered yet: {why}",
    meaning="The webhook doesn't accept messages.",
    steps=(RemedyStep("check the webhook and its secret, then try it with", "shoal swarm test-notify"),), key="")
EXPIRING_TOKEN = Cause("expiring-token", kinds.TOKEN, "token {name} {expires} on {day}",
    meaning="A risk two weeks before a token expires, and a failure from three days before. One that was made for two "
    "weeks or less stays a risk.",
    steps=(RemedyStep("give its user a new one, then", "shoal token rm {name}"),), over="token {name} was removed")

# -- data

AWAITED_DATA = Cause("awaited-data", kinds.DATA, "data of {name}.{slot}: {why}",
    meaning="A task waits for the node that has its data. Bring that node back, or restore a backup elsewhere.",
    explained_by=(NODE_DOWN,), effect="{name}.{slot} waits for its data there",
    over="task {name}.{slot} no longer waits for its data",
    check="data of {name}.{slot}", key="{id}/{slot}/waiting", may_pass=True)
AWAITED_WRITER = Cause("awaited-writer", kinds.DATA, "data of {name}.{slot}: {why}",
    meaning="A task on shared storage waits for a host that may only be cut off, and could still write there.",
    steps=(RemedyStep("bring that node back"),
           RemedyStep("to start elsewhere, switch that host off (pausing or disconnecting it isn't enough), then:",
                      "shoal service update --stateful=false {writer}"),
           RemedyStep("when it runs again, to wait next time too:", "shoal service update --stateful {writer}")),
    explained_by=(NODE_DOWN,), effect="{name}.{slot} waits, because that host may still write to its data",
    over="task {name}.{slot} no longer waits for a host that may still write",
    check="data of {name}.{slot}", key="{id}/{slot}/writer", may_pass=True)
BLOCKED_DATA = Cause("blocked-data", kinds.DATA, "service {name} {why}",
    meaning="A task waits for a missing volume, for another writer, or for a choice between two copies.",
    over="service {name} no longer waits for its data", check="data of {name}", key="{id}/blocked", may_pass=True)
DAMAGED_DATA = Cause("damaged-data", kinds.DATA, "data of {name}: {copy} {damage}",
    meaning="A volume or folder was emptied, replaced or put back in time. Put it back, restore it or accept it. "
    "A risk if the service has `shoal.stateful=false`.",
    over="{copy} was put back, restored or accepted", check="data of {name}", key="{id}/{source}/{node_id}")
ABANDONED_DATA = Cause("abandoned-data", kinds.DATA, "{what}",
    meaning="A task has started without its data, or has left a volume behind. "
    "A risk if the service has `shoal.stateful=false`, or if the volume is anonymous.",
    over="the task of service {name} that started without its data has ended, or that data was given up",
    check="data of {name}.{slot}", key="{id}/{slot}/{left}", fails_doctor=True)
SPLIT_VOLUME = Cause("split-volume", kinds.DATA,
    "volume {name} has separate copies on {places}, so its tasks don't see each other's files",
    meaning="A volume has copies that nobody asked for.",
    steps=(RemedyStep("copy the files of all to {node}, then:", "shoal volume accept --node {node} {name}"),
           RemedyStep("if each node is meant to have its own:", "shoal finding accept data {name}")),
    over="volume {name} has one copy again", check="copies of volume {name}", key="{id}/copies")
SPLIT_TMPFS = Cause("split-tmpfs", kinds.DATA, "{users} share the tmpfs volume {name}, but run on different nodes",
    meaning="The users of a volume in memory run on different nodes.",
    steps=(RemedyStep("give them the same constraint, such as node.hostname=={node}"),),
    over="the users of volume {name} run on one node again",
    check="copies of volume {name}", key="{id}/copies", may_pass=True)
UNUSED_COPY = Cause("unused-copy", kinds.DATA_RISK,
    "node {node} has a volume {name} that no task uses: {service} has the one on {home}",
    meaning="A copy of a volume was made by no task, as by `docker run` on another node.",
    steps=(RemedyStep("to use it instead:", "shoal volume accept --node {reference} {name}"),
           RemedyStep("if you don't need it, on {node}:", "docker volume rm {name}")),
    severity=RISK, check="copies of volume {name}", key="{id}/{node_id}")
DISTANT_READER = Cause("distant-reader", kinds.DATA_RISK,
    "data of {name}: it reads a volume {volume} on node {here}, but that data is written on node {home}",
    meaning="A task reads another copy of a volume than its writer has.",
    steps=(RemedyStep("let it run on {home}, then:", "docker service update --force {name}"),),
    severity=RISK, check="data of {name}", key="{id}/reader")
OVERLAPPING_WRITERS = Cause("overlapping-writers", kinds.DATA_RISK, "data of {name}: {why}",
    meaning="Two tasks write to a volume during updates. Use the order `stop-first`.",
    severity=RISK, check="data of {name}", key="{id}/overlap")
UNBOUND_DATA = Cause("unbound-data", kinds.DATA_RISK,
    "data of {name}: if its node fails or is drained, a task starts elsewhere without the data of {data}",
    meaning="A task would start without its data if its node failed.",
    steps=(RemedyStep("to make it wait for its node:", "docker service update --label-add shoal.stateful=true {name}"),
           RemedyStep("or for all {similar}:", "shoal swarm update --stateful-by-default"),
           RemedyStep("shoal.stateful=false accepts the risk")),
    severity=RISK, check="data of {name}", key="{id}/failover")
SECOND_WRITER = Cause("second-writer", kinds.DATA_RISK,
    "data of {name}: if its node is cut off, a second task starts while the first still writes to volume {volume}",
    meaning="An unprotected service writes to a plugin's volume or a file server. Two servers can ruin that data.",
    steps=(RemedyStep("if its plugin takes the volume away from a lost host, give it the label "
                      "shoal.stateful.failover=60s, which stops the task while the managers have no majority:",
                      "shoal service update --failover 60s {leasable}"),
           RemedyStep("to wait for its node, give it the label shoal.stateful=true:",
                      "shoal service update --stateful {name}"),
           RemedyStep("shoal.stateful=false accepts the risk"),
           RemedyStep("put the label into the file of stack {stack} too, or the next deployment removes it")),
    severity=RISK, check="data of {name}", key="{id}/second-writer")
ENDED_WAIT = Cause("ended-wait", kinds.DATA_RISK,
    "data of {name}: it no longer waits for a lost host, so a second task can write to volume {volume}",
    meaning="A service on a file server has been given `shoal.stateful=false`, as after the loss of a host.",
    steps=(RemedyStep("once it runs, to wait again:", "shoal service update --stateful {name}"),
           RemedyStep("if it is meant to fail over:", "shoal finding accept data-risk {name}")),
    severity=RISK, check="data of {name}", key="{id}/ended-wait")
LATE_WRITES = Cause("late-writes", kinds.DATA_RISK,
    "data of {name}: a host that was cut off can overwrite newer data in {data} when it returns, despite the lease",
    meaning="A service with a lease writes to a file server. The lease kills the task, but its host still sends what "
    "the task has written.",
    steps=(RemedyStep("to wait for its host instead, which restarts it once:",
                      "shoal service update --failover never --stateful {name}"),
           RemedyStep("or keep the lease, if a lost host is always switched off before its network returns:",
                      "shoal service update --failover {lease} --stateful=false {acceptable}"),
           RemedyStep("give it the same labels in the file of stack {stack}, or the next deployment may undo that")),
    severity=RISK, check="data of {name}", key="{id}/late-writes")
FAILED_MOVE = Cause("failed-move", kinds.MOVE, "move of volume {name}: it is still on the drained node {node}: {why}",
    meaning="A drain has failed to move a volume.",
    steps=(RemedyStep("remove the cause, then:", "shoal node drain --wait {reference}"),
           RemedyStep("to stop the task instead, give its service the label shoal.stateful.on-drain=wait")),
    over="volume {name} no longer holds up the drain of node {node}",
    check="move of volume {name}", key="{node_id}/{name}")
FAILED_TRANSFER = Cause("failed-transfer", kinds.MOVE, "volume {name} was not {what}: {why}",
    meaning="A move or a restore that somebody has asked for has failed. It is shown for a day, or until the next "
    "attempt.",
    steps=(RemedyStep("or leave it at that:", "shoal finding accept move {quoted}"),),
    over="the failed attempt on volume {name} is over", check="move of volume {name}", key="asked/{name}")

# -- standby copies
FAILING_POOL = Cause("failing-pool", kinds.STANDBY, "node {name} can't use its pool: {why}",
    meaning="A node can't make, mount or write to its pool. Tasks whose data is in it wait or fail, until a failover.",
    steps=(RemedyStep("remove the cause; the node keeps trying"),),
    over="the pool of node {name} no longer fails", key="{id}/pool", may_pass=True)
FULL_POOL = Cause("full-pool", kinds.STANDBY, "the pool of node {name} is nearly full, and has no room to grow",
    meaning="A pool and its disk have less than 768 MB left. It neither sends nor takes standby copies.",
    steps=(RemedyStep("on that node, see", "shoal system df"),
           RemedyStep("remove what isn't needed, or enlarge the disk")),
    over="the pool of node {name} has space again", key="{id}/space")
LAGGING_STANDBY = Cause("lagging-standby", kinds.STANDBY, "the standby copy of {what} is of {moment}: {why}",
    meaning="A standby copy is more than a minute old.", explained_by=(DAMAGED_DATA,),
    steps=(RemedyStep("remove the cause, and see", "shoal node links"),),
    effect="its standby copy stays that of {moment}",
    over="the standby copy of {what} no longer lags", key="{key}/lag", may_pass=True)
NO_STANDBY = Cause("no-standby", kinds.STANDBY, "{what} has no standby copy: {why}",
    meaning="Standby copies are on, but some data has none.",
    steps=(RemedyStep("if that is meant:", "shoal finding accept standby {name}"),), severity=RISK, key="{key}/none")
LOST_STANDBY = Cause("lost-standby", kinds.STANDBY, "{what} has no standby copy: {why}",
    meaning="For over a minute, no other node could take a copy of data. The next loss of a host would lose it.",
    explained_by=(NODE_DOWN, DAMAGED_DATA), effect="{what} has no standby copy meanwhile",
    steps=(RemedyStep("if that is meant:", "shoal finding accept standby {name}"),),
    over="{what} has a standby copy again", key="{key}/none", may_pass=True)
LOST_WRITES = Cause("lost-writes", kinds.FAILOVER,
    "{what} went on from its copy on {target}; writes {period} are lost",
    meaning="Data was failed over. The old host keeps its data until a week after it has returned and you have "
    "accepted this.",
    over="the failover from {name} is settled", key="{failover_id}")
REFUSED_FAILOVER = Cause("refused-failover", kinds.STANDBY, "a failover of {what} would fail: {why}",
    meaning="The standby node has the data, but couldn't run its services.",
    steps=(RemedyStep("if they may wait for their host:", "shoal finding accept standby {name}"),),
    severity=RISK, key="{key}/refused")
MISSED_SNAPSHOT = Cause("missed-snapshot", kinds.STANDBY, "{name} has no snapshot from before {update}: {why}",
    meaning="An update has gone on although the snapshot before it has failed.",
    steps=(RemedyStep("if that update has damaged data, restore a backup; otherwise:",
                      "shoal finding accept standby {name}"),), severity=RISK, key="{name}/snapshot")
MANUAL_FAILOVER = Cause("manual-failover", kinds.STANDBY, "a failover of node {name} would wait for a person: {why}",
    meaning="Data of a node has no lease in spite of `--standby-failover`. It keeps running if that node is cut off.",
    steps=(RemedyStep("have three managers that are up, and can run its services"),), severity=RISK, key="{id}/lease")
UNWRITTEN_DATA = Cause("unwritten-data", kinds.STANDBY,
    "a failover of service {name} can lose up to an hour: its Redis only writes to the disk from time to time",
    meaning="A standby copy only has what a program has written to its disk.",
    steps=(RemedyStep("give it the arguments --appendonly yes, after CONFIG SET appendonly yes in the running server"),
           RemedyStep("if it is a cache:", "shoal finding accept standby {name}")),
    severity=RISK, key="{id}/memory")
POOLED_FOLDERS = Cause("pooled-folders", kinds.STANDBY,
    "a backup of host {node} that stays on one filesystem misses what is in its pool: {folders}",
    meaning="A folder of a host has entered its pool, and is a mount of its own there.",
    steps=(RemedyStep("if you run tar, rsync, restic or borg there with --one-file-system, list these folders too"),
           RemedyStep("then, or otherwise:", "shoal finding accept standby {name}")),
    severity=RISK, key="{key}/folders")
STILL_POOLED = Cause("still-pooled", kinds.STANDBY, "{name} can't leave the pool of node {node}: {why}",
    meaning="Standby copies are off, but some data couldn't be moved back.",
    steps=(RemedyStep("remove the cause; the leader tries again every 10 minutes"),),
    severity=RISK, key="{node_id}/{id}/left")

# -- backups

UNPROTECTED = Cause("unprotected", kinds.UNPROTECTED, "data of {name} is not protected by a backup: {data}",
    meaning="A service writes to a volume or folder that is in no backup. `shoal volume ls --swarm` lists all data.",
    steps=(RemedyStep("if it needs no backup, list its mount point in the label shoal.backup.skip"),), severity=RISK)
UNSAVABLE = Cause("unsavable", kinds.BACKUP, "the swarm's backups can't save data of {name}: {data}",
    meaning="The swarm has a repository for all data, but a service writes to storage that no backup can read.",
    steps=(RemedyStep("if it needs no backup, or gets another, list its mount point in the label shoal.backup.skip"),),
    over="{name} no longer has data that backups can't save")
EXPOSED_STATE_KEY = Cause("exposed-state-key", kinds.DATA_RISK,
    "{name} may run on the worker {worker}, and the password of its archive also opens the swarm's saved state",
    meaning="The PostgreSQL recipe needs its repository's own password. A worker that has it can read every secret.",
    steps=(RemedyStep("give it the constraint node.role==manager, or give the swarm's backups a repository with "
    "another password"),), severity=RISK)
FAILED_BACKUP = Cause("failed-backup", kinds.BACKUP, "{what}: {why}",
    meaning="The last backup has failed or lacks data, or one is overdue. A risk before the first, or for a warning.",
    explained_by=(AWAITED_DATA, DAMAGED_DATA), effect="{what} isn't backed up meanwhile",
    over="backups of {what} no longer fail", check="{check}")
FAILED_REHEARSAL = Cause("failed-rehearsal", kinds.BACKUP, "{slot}: the rehearsal of its backup failed: {why}",
    meaning="A backup could not be restored on trial.",
    steps=(RemedyStep("remove the cause (a service that needs a network takes --backup-check files), then:",
                      "shoal volume rehearse {volume}"),),
    over="rehearsals of the backup of {slot} no longer fail", check="rehearsal of {slot}")
UNPROVEN_BACKUP = Cause("unproven-backup", kinds.BACKUP, "{slot}: its backup has never been rehearsed",
    meaning="No rehearsal has succeeded yet.",
    steps=(RemedyStep("{obstacle}"), RemedyStep("try it:", "shoal volume rehearse {volume}")),
    severity=RISK, check="rehearsal of {slot}")
HELD_BACKUPS = Cause("held-backups", kinds.BACKUP,
    "all backups are on hold, since this swarm was restored and the original may still be running",
    meaning="A restored swarm makes no backups until one is made by hand.",
    over="the restored swarm makes backups again", check="backups of the restored swarm", key="(restored)")
REHEARSED_SWARM = Cause("rehearsed-swarm", kinds.BACKUP,
    "this swarm is a rehearsal: it runs no backups, scheduled jobs, certificate orders or notifications",
    meaning="The swarm was restored on trial.", steps=(RemedyStep("when you are done:", "docker swarm leave --force"),),
    severity=RISK, check="backups of the restored swarm", key="(restored)")
UNSAVED_DATA = Cause("unsaved-data", kinds.BACKUP, "{name}: {why}",
    meaning="A service that saves its own data fails to.", steps=(RemedyStep("remove the cause"), SEE_LOGS),
    over="{name} saves its data again", check="backup of {name}", key="{name}/external")
SAVING_AT_RISK = Cause("saving-at-risk", kinds.BACKUP, "{name}: {why}",
    meaning="A service that saves its own data reports a risk.", steps=(SEE_LOGS,),
    severity=RISK, check="backup of {name}", key="{name}/external/{digest:08x}")
OLD_RECIPE = Cause("old-recipe", kinds.BACKUP, "{name}: {why}", meaning="The image of a recipe is old.",
    steps=(RemedyStep("deploy its stack with --renew-recipes, which restarts the database"),),
    severity=RISK, check="backup of {name}", key="{name}/external/image")
ENDED_BACKUPS = Cause("ended-backups", kinds.BACKUP_ENDED, "{what} {loss}",
    meaning="Data that still exists has lost its backups or their schedule: through a deployment, an update, a "
    "rollback or the removal of its service.",
    steps=(RemedyStep("set the labels shoal.backup.* again (for a stack, in its file), or confirm it with",
                      "shoal finding accept backup-ended {labelled}"),
           RemedyStep("its service was removed: deploy that again, remove the data, or confirm it with",
                      "shoal finding accept backup-ended {orphaned}")),
    over="{what} is backed up again, or was removed", may_pass=True)

# -- services

PAUSED_RELEASE = Cause("paused-release", kinds.RELEASE, "service {name}: {why}",
    meaning="An update was paused after a failure.",
    steps=(RemedyStep("see", "shoal service ps {name}"),
           RemedyStep("then deploy a fix, or", "shoal service rollback {name}")),
    over="service {name} no longer has a failed release")
UNDONE_RELEASE = Cause("undone-release", kinds.RELEASE, "a release of service {name} was rolled back {why}",
    meaning="An update was rolled back automatically.",
    steps=(RemedyStep("deploy a fix, or accept the earlier release with", "shoal rollback {stack}"),
           RemedyStep("deploy a fix, or accept the earlier release with", "shoal service update {alone}")),
    over=PAUSED_RELEASE.over)
HALF_DEPLOYED = Cause("half-deployed", kinds.RELEASE, "deployment {number} has left stack {name} half changed: {why}",
    meaning="A deployment has failed, and couldn't be undone completely.",
    steps=(RemedyStep("deploy again, or", "shoal stack rollback {name}"),),
    explained_by=(PAUSED_RELEASE,), effect="deployment {number} has left stack {name} half changed",
    over="stack {name} is no longer half changed", key="stack/{name}")
UNDONE_DEPLOYMENT = Cause("undone-deployment", kinds.RELEASE, "deployment {number} of stack {name} was undone: {why}",
    meaning="A deployment was undone, and no service is left to show that: only new ones had changed.",
    steps=(RemedyStep("deploy a fix, or accept the earlier release with", "shoal stack rollback {name}"),),
    over="stack {name} has no undone deployment any more", key="stack/{name}")
KEPT_RELEASE = Cause("kept-release", kinds.RELEASE, "service {name} hasn't gone back with deployment {number}",
    meaning="An undo has left a service with the failed deployment's release, which may have changed its data.",
    steps=(RemedyStep("deploy a fix, or if the earlier release can read its data:",
        "shoal rollback --to {to} {stack}"),),
    severity=RISK, key="kept/{name}")
CRASHES = Cause("crashes", kinds.CRASHES, "service {name} {what}: {why}",
    meaning="Tasks of the current release have failed three times within 15 minutes, or one has run out of memory. It "
    "is over when they have run for 5 minutes, or another release runs. A risk for a day afterwards, and after three "
    "failures within a day.",
    effect="{name} {what}", visitors=ERRORS, over="service {name} no longer crashes")
UNHEALTHY_UPDATE = Cause("unhealthy-update", kinds.UPDATE, "the update of service {name} stands still: {why}",
    meaning="A new task keeps failing its health check.", steps=(_GIVE_UP,),
    over="the update of service {name} no longer stands still")
_STOPS_TASKS = (AWAITED_DATA, AWAITED_WRITER, NODE_DOWN, BLOCKED_DATA, DAMAGED_DATA, PAUSED_RELEASE, UNHEALTHY_UPDATE)
FEW_TASKS = Cause("few-tasks", kinds.REPLICAS, "service {name} runs {running} of {wanted} tasks{why}",
    meaning="A service runs fewer tasks than it should.",
    steps=(RemedyStep("start it again with", "shoal service update --force {stopped}"),),
    explained_by=_STOPS_TASKS, effect="{name} runs {running} of {wanted} tasks",
    over="service {name} no longer lacks tasks", may_pass=True)
NO_TASKS = Cause("no-tasks", kinds.REPLICAS, FEW_TASKS.text, meaning="A service runs none of its tasks.",
    steps=FEW_TASKS.steps, explained_by=_STOPS_TASKS, effect=FEW_TASKS.effect, visitors=NO_ANSWER,
    over=FEW_TASKS.over, may_pass=True)
STOPPED_SERVER = Cause("stopped-server", kinds.REPLICAS,
    "service {name} has exited with 0 after {seconds} s, and stays stopped as with Compose",
    meaning="A service without `restart` has ended after its deployment. A risk if it ran only briefly.",
    steps=(RemedyStep('in its file, set restart to always if it should keep running, or else to "no"'),),
    over="service {name} is no longer stopped by accident")
LOPSIDED = Cause("lopsided", kinds.SPREAD,
    "service {name} is unevenly spread: node {full} has {share} of its {total} replicas, and {free} could take one",
    meaning="The failure of one node or zone would cost a service more replicas than it has to.",
    steps=(RemedyStep("run", "shoal service rebalance {movable}"),
           RemedyStep("run", "shoal volume move {volume} {free_node}")), severity=RISK)
SINGLE_COPY = Cause("single-copy", kinds.IMAGE, "{holder} has the image {image} of {users}: {why}",
    meaning="For 20 seconds, fewer than two nodes have had an image of a live release, or of the release to which "
    "`shoal rollback` returns.",
    steps=(RemedyStep("make room on another node, or deploy again with a valid login"),), severity=RISK)
STALLED_UPDATE = Cause("stalled-update", kinds.UPDATE, UNHEALTHY_UPDATE.text,
    meaning="A new task has found no node for 3 minutes, or hasn't come up 4 minutes after its start period and stop "
    "grace period.",
    steps=(_GIVE_UP,), explained_by=(NO_TASKS, FEW_TASKS, CRASHES), effect="the update of {name} stands still",
    over=UNHEALTHY_UPDATE.over, may_pass=True)
AWAITED_PROMOTION = Cause("awaited-promotion", kinds.UPDATE, STALLED_UPDATE.text, meaning="A canary awaits promotion.",
    steps=(RemedyStep("", "shoal service promote {name}"), _GIVE_UP), severity=RISK)
FAILED_JOB = Cause("failed-job", kinds.JOB, "job {name} {why}",
    meaning="A run has failed for good or three times, or was missed because the swarm had no leader. A run that can't "
    "start, was interrupted, or is unfinished when the next is due is a risk for 3 minutes, then a failure. It is over "
    "when a run succeeds.",
    steps=(RemedyStep("run it again with", "shoal service update --force {name}"),),
    explained_by=(NODE_DOWN,), effect="job {name} can't finish", over="job {name} no longer fails")
UNREADABLE_SCHEDULE = Cause("unreadable-schedule", kinds.JOB, "the {what} of {owner} have stopped: {why}",
    meaning="The manager can't read a stored schedule, as when it doesn't know its time zone.",
    steps=(RemedyStep("correct that label; if the zone exists, install tzdata and tzdata-legacy on the managers"),),
    over="the {what} of {owner} no longer lack their schedule", key="{id}/schedule/{what}")
UNFOLLOWED_TAG = Cause("unfollowed-tag", kinds.REGISTRY, "service {name} can't follow {tag}: {why}",
    meaning="A service that follows its tag has failed to ask its registry three times in a row. A risk before that.",
    steps=(RemedyStep("to renew credentials, log in and run", "shoal service update --with-registry-auth {name}"),),
    over="service {name} no longer fails to follow its tag", check="auto-update", fails_doctor=True)
AWAITED_MEMBERS = Cause("awaited-members", kinds.MEMBERS, "an update, a drain or scaling down waits: {why}",
    meaning="Going on would cost a service the majority of its members.",
    steps=(SEE_TASKS, RemedyStep("to go on regardless, remove the label shoal.quorum")),
    explained_by=(FEW_TASKS,), effect="an update, a drain or scaling down of {name} waits",
    over="nothing waits for the members of service {name} any more", key="{id}/waiting", may_pass=True)
FEW_MEMBERS = Cause("few-members", kinds.MEMBERS, "service {name} has too few members to survive a failure",
    meaning="A quorum has fewer than three members.",
    steps=(RemedyStep("", "shoal service scale {name}=3"),), severity=RISK)
CROWDED_MEMBERS = Cause("crowded-members", kinds.MEMBERS, "service {name} has several members on node {node}",
    meaning="The loss of one node would cost a quorum several members.",
    steps=(RemedyStep("move one to a free node"),
           RemedyStep("run", "shoal volume move {volume} {free_node}")), severity=RISK)
NO_PRIMARY = Cause("no-primary", kinds.PRIMARY,
    "service {name} has no primary, so its clients get no answer: no ready task passes shoal.primary",
    meaning="No ready task passes the check in `shoal.primary`, so the service's name leads nowhere.",
    steps=(SEE_LOGS, RemedyStep("try the command in each task")), explained_by=(NO_TASKS,), visitors=NO_ANSWER,
    over="service {name} has a primary again", may_pass=True)
EXPOSED = Cause("exposed", kinds.EXPOSED,
    "service {name} publishes {ports} ({database}) to everybody, past the hosts' firewalls",
    meaning="A service publishes the port of a database on all addresses, or on a public one.",
    steps=(RemedyStep("if a firewall in front of the hosts closes it:", "shoal finding accept exposed {name}"),),
    severity=RISK)
UNGUARDED_PORT = Cause("unguarded-port", kinds.EXPOSED,
    "service {name} publishes {ports} to everybody, past the login or the allow list of its route",
    meaning="A published port leads to the same port of a service as a route with a login or an allow list.",
    steps=(RemedyStep("if a firewall in front of the hosts closes it:", "shoal finding accept exposed {name}"),),
    severity=RISK)
SENT_REPOSITORY = Cause("sent-repository", kinds.GIT,
    "service {name} has a git repository at {paths}, and may serve its history and the token in its config",
    meaning="A mount has the project's `.git`.",
    steps=(RemedyStep("change any token or password that .git/config had where stack {stack} was deployed from, "
                      "as in CI"),
           RemedyStep("then deploy again with the current shoal command, which leaves .git out:",
                      "shoal deploy {stack}"),
           RemedyStep("if you send it on purpose:", "shoal finding accept git {name}")),
    severity=RISK)

# -- routes

_ROUTE_OVER = _ROUTE + " no longer fails"
ROUTE_WITHOUT_TASKS = Cause("route-without-tasks", kinds.ROUTE, _ROUTE, reason="it has no task",
    meaning="A route has no task, and doesn't sleep.",
    steps=(RemedyStep("", "shoal service scale {stopped}=1"), SEE_TASKS, RemedyStep("or remove the route")),
    explained_by=(NO_TASKS, CRASHES), visitors=NO_ANSWER, over=_ROUTE_OVER, check="{route}", may_pass=True)
CLOSED_PORT = Cause("closed-port", kinds.ROUTE, _ROUTE, reason="{tasks} no connections on port {port}",
    meaning="A task doesn't listen on its route's port, or has closed a published one. A health check lets the swarm "
    "replace such tasks.",
    effect="{name} accepts no connections", visitors=ERRORS,
    over=_ROUTE_OVER, check="{check}", may_pass=True, has_closed_port=True)
GUESSED_PORT = Cause("guessed-port", kinds.ROUTE,
    "{route} of service {name} leads to port {port}, which is a guess: ports {ports} answer HTTP",
    meaning="Nothing names a route's port, and a second port has begun to answer since Shoal chose the first.",
    steps=(RemedyStep("set shoal.https.port in its file, or", "shoal service update --https-port {port} {name}"),),
    severity=RISK, key="{id}/port")
FAILING_REQUESTS = Cause("failing-requests", kinds.ROUTE,
    _ROUTE, reason="{share} requests get a 5xx status or no answer{counts}",
    meaning="Most requests fail, and at least three. Or for a minute, at least ten requests and 5% of all "
    "(`--https-error-share`) or most of one task's have failed. It is over when requests succeed or the service is "
    "updated. The statuses 501 and 505 don't count, because they describe the request.",
    steps=(SEE_LOGS, RemedyStep("list the requests with", "shoal route logs --failed")),
    explained_by=(CRASHES, BROKEN_PATH), effect="{share} requests to {name} fail", visitors=ERRORS,
    over=_ROUTE_OVER, check="{route}", has_own_incident=True)
HANGING_TASK = Cause("hanging-task", kinds.ROUTE,
    _ROUTE, reason="requests to {tasks} get no answer, so the route prefers the other tasks",
    meaning="One task has left requests unanswered for 30 seconds, while others answer.",
    steps=(SEE_LOGS, RemedyStep("replace its tasks with", "shoal service update --force {to_restart}")),
    explained_by=(BROKEN_PATH,), effect="some requests to {name} get no answer",
    over="no task of service {name} hangs any more", check="{route}", key="{id}/{topic}", may_pass=True)
BROKEN_ROUTE = Cause("broken-route", kinds.ROUTE, _ROUTE, reason="it refuses everybody: {why}",
    meaning="Something that guards a route, such as the secret with its users, is missing or invalid.",
    visitors=NO_ANSWER, over=_ROUTE_OVER, check="{route}", may_pass=True)
MAINTENANCE = Cause("maintenance", kinds.ROUTE, _ROUTE, reason="it shows the maintenance page",
    meaning="A route shows its maintenance page.",
    steps=(RemedyStep("end that with", "shoal service update --https-maintenance false {name}"),),
    severity=RISK, check="{route}")
TAKEN_ROUTE = Cause("taken-route", kinds.ROUTE,
    "route {address} of service {name}", reason="service {owner} had this route first",
    meaning="An older service has the same route.", steps=(RemedyStep("give it another"),),
    severity=RISK, check="route {address}", key="{id}/{address}")
SLOW_ROUTE = Cause("slow-route", kinds.SLOW,
    "route {address} of service {name}: it is slow: {slow} of {answers} timed answers took 5 s or more",
    meaning="For a minute, half of a route's answers, and at least ten, have taken 5 seconds or more to begin.",
    steps=(RemedyStep("list them with", "shoal route logs"),
           RemedyStep("if they are long polls, run", "shoal finding accept slow {name}")),
    severity=RISK, check="route {address}", key="{id}/{address}", may_pass=True)
_LIST_PROXY = RemedyStep("list its subnets with", "shoal swarm update --trusted-proxies SUBNETS")
REDIRECT_LOOP = Cause("redirect-loop", kinds.PROXY, _ROUTE,
    reason="visitors are redirected in a loop: a CDN or load balancer that isn't in --trusted-proxies asks port 80",
    meaning="Ten requests to port 80 have had `X-Forwarded-Proto: https`, but haven't come from a trusted proxy.",
    steps=(_LIST_PROXY, RemedyStep("and let it connect to port 443, so that nobody on the way reads the requests")),
    over="the visitors of service {name} are no longer redirected in a loop", check="{route}", key="{id}/loop",
    may_pass=True)
UNLISTED_PROXY = Cause("unlisted-proxy", kinds.PROXY, _ROUTE,
    reason="requests come through a CDN or load balancer that isn't in --trusted-proxies, so its address counts as "
    "that of every visitor",
    meaning="A quarter of a route's requests, and at least ten, have had forwarding headers, but haven't come from a "
    "trusted proxy. Logs, rate limits and allow lists then see the proxy's address.",
    steps=(_LIST_PROXY, RemedyStep("if you have no such proxy, run", "shoal finding accept proxy {name}")),
    severity=RISK, check="{route}", may_pass=True)
HIDDEN_SITE = Cause("hidden-site", kinds.ROUTE, "proxy {proxy} on {proxy_nodes} can't find service {name} on {nodes}: "
    "docker.sock shows only the containers of one node",
    meaning="A proxy that reads containers' labels runs on another node than a site.",
    steps=(RemedyStep("bring both to one node: move a volume, add a constraint, or",
                      "shoal service update --force {name}"),
           RemedyStep("or remove the proxy, and {use_routes}")),
    over="service {name} is no longer hidden from its proxy", key="{id}/proxy", may_pass=True)
BAD_CERTIFICATE = Cause("bad-certificate", kinds.CERTIFICATE, "certificate of {name}", reason="{why}",
    meaning="An order for a route's certificate has failed, or a certificate is invalid or about to expire.",
    steps=(RemedyStep("wait for its order, or", "shoal route renew {ordered}"),),
    over="the certificate of {name} no longer fails", check="certificate of {name}")
BROKEN_GATEWAY = Cause("broken-gateway", kinds.GATEWAY, "node {name} doesn't serve all routes", reason="{why}",
    meaning="A node's HAProxy is missing, can't start, doesn't answer or is at its limit of connections.",
    steps=(_DOCTOR, RemedyStep("{outlook}")),
    over="the gateway of node {name} no longer fails", check="routes on {name}", may_pass=True, fails_doctor=True)
# fmt: on

# These are also explained by an outage of a service that theirs depends on.
OF_DEPENDENTS = (CRASHES, FEW_TASKS, NO_TASKS, CLOSED_PORT, FAILING_REQUESTS)
