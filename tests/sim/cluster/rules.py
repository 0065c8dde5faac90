"""The rules that every history of the cluster simulation must obey, by name."""

from __future__ import annotations

RULES = {
    # a task stays with its data
    "returns-to-its-data": "a slot with a volume or bind mount is placed on the node with its data if that is usable",
    "stateful-waits": "a stateful slot is never placed away from its data",
    "stays-at-home": "the tasks of a service with a home are placed on no other node, from the first one on",
    "waiting-is-explained": "a task that waits for its node names that node",
    "lost-data-is-reported": "a task that starts without its slot's data, and an event, say where the data is",
    # never two on one volume
    "one-at-a-time-on-a-node": "a node starts no task while another of its slot runs there, unless start-first",
    "slot-runs-once": "a slot runs on two nodes only while one of them is out of reach, or for start-first",
    "grace-is-honoured": "no container is killed before its grace period is over",
    "returning-node-keeps-tasks": "a node that returns before a replacement has started keeps its tasks",
    "failover-is-delayed": "the tasks of a node that is down move no sooner than the swarm's setting says",
    # a node that is down gets no traffic and holds nothing up
    "down-node-gets-no-traffic": "a task on a down node gets no traffic if it was replaced or another task serves",
    "last-task-keeps-traffic": "a service's last task keeps its traffic while its node is down, unless it shut down",
    "replaced-task-is-cut-off": "no node keeps connections to a task that was replaced after its host was lost",
    "host-leaves-traffic-first": "in a sound swarm, a host that shuts down stops no task that still gets requests",
    "shutdown-ends": "a host finishes its shutdown, with or without a leader",
    "running-task-gets-traffic": "at rest, every running task is behind its published port and its virtual address",
    "lists-are-right": "at rest, the API lists and counts exactly the tasks that run on nodes that are up",
    "down-node-holds-nothing-up": "slots are filled, updates end and jobs complete while a node is down",
    "unused-network-is-removed": "a network without services can be removed, even with slow tasks or a dead node",
    "schedules-run": "a scheduled service keeps running, also while a node is down",
    # a rollback returns to what last ran
    "rollback-returns-to-what-ran": "a rollback goes to the release that last ran, or a later good one",
    "deployment-is-one-revision": "old code never runs with a secret that was deployed together with newer code",
    "references-exist": "no service refers to a secret that is gone, and no task to such a revision",
    "updates-end": "no service stays in an update or a rollback",
    "good-release-completes": "in a calm swarm, a good release completes without the operator",
    "bad-release-is-undone": "in a calm swarm, a release that crashes is rolled back or paused, as its service asks",
    "canary-stays-alone": "while a canary that hasn't been promoted has a slot, no other slot gets its release",
    "blue-green-is-unmixed": "a blue-green update gives its release no traffic beside the one that it replaces",
    "paused-update-is-reported": "the operator repairs a paused update only after a finding has named the service",
    "first-batch-is-monitored": "an update stops a second batch only after a new task has outlived the monitoring time",
    # what serves keeps serving
    "replicas-stay-apart": "after a release in a calm swarm, no node has two replicas more than another",
    "working-task-stays": "with start-first, a task that listens is stopped only for one that does",
    "drain-starts-first": "such a task leaves a drained node when its replacement listens, or has had its time",
    "requests-reach-the-open-port": "published ports and routes lead to the port on which each task listens",
    "bad-release-does-not-spread": "a slot that a paused update hasn't reached doesn't get its release",
    "failure-ratio-counts-slots": "an update isn't given up while it has reached no more slots than may fail",
    "rollback-target-stays": "a target survives an unchanged deployment, and keeps its secrets during an update",
    "rollback-waits-for-no-service": "no rollback is paused because a service that it depends on is missing",
    # commands tell the truth
    "completed-means-replaced": "after a completed update, every task runs the service's release and secret",
    "failure-is-not-completed": "an update to a release that never becomes healthy is not reported as completed",
    # nothing is forgotten
    "nothing-left-to-plan": "when the swarm is at rest, planning everything afresh finds nothing to do",
    "node-states-are-true": "at rest, dead nodes are down and all others are ready",
    "leader-loops-last": "no loop of a leader ends while it leads",
    "a-manager-remains": "some node always has the role of a manager",
    "every-slot-runs": "at rest, every slot that can run has one container, and every job has completed",
    "nothing-else-runs": "at rest, no container runs without a slot, on a drained node or against its constraints",
    # only failures count as failures
    "only-failures-count": "a slot is given up only after more failures than max_attempts",
    "failing-node-is-avoided": "a task that always fails on one node ends up on another",
    "run-once-succeeds": "a run-once service that exits with 0 fails no update, and runs on every node",
    "dependency-orders-starts": "a service's first task is placed only when its dependency is met",
    "migration-comes-first": "a new task is placed only when the current release of its migration has completed",
    "restart-is-delayed": "the replacement of a crashed task waits for the delay of the restart policy",
    "crashed-task-is-replaced": "a crashed task is replaced even if its dependency is not met",
    # replicas have names
    "host-names-resolve": "a container's host name resolves on its network, even before it is healthy",
    "drain-is-current": "a task drains for as long as its service says now",
    # releases lose no request
    "routes-are-served": "at rest, every node has every running task behind its route, and a certificate for it",
    "gateways-let-go-first": "in a sound swarm, a task is told to stop only after no gateway sends it requests",
    # the store and its consensus
    "one-log": "a term has one leader, and all managers apply the same entries and have the same store",
    "log-is-on-disk": "each manager's disk has the entries that the manager has applied",
    "linearizable": "what clients read and write is linearizable",
    "tasks-go-forward": "the states of a task never go back, and it never changes its node",
    "claims-are-unique": "every address and port has a single owner",
    "managers-recover": "after the faults, there is a leader, and the members are the nodes with that role",
    "no-unexpected-errors": "nothing raises or logs an unexpected exception",
}
