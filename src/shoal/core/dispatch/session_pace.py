"""How often nodes and their manager send each other signs of life and reports, depending on how many there are. Pure.

Hosts that fail are noticed by the kernel, whatever the size. These signs of life only reveal daemons that hang, so a
large swarm exchanges them less often: the leader receives about `SIGNS_PER_SECOND` from all nodes together.
"""

from __future__ import annotations

SIGNS_PER_SECOND = 500
# few steps, because every node is told when the pace changes
_STEPS_SECONDS = (1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0)
# Who hears nothing for a third of the time that counts as silence asks the other side, which is then busy or hangs.
SIGNS_BEFORE_SILENCE = 3
MIN_OPENING_SECONDS = 5.0
MAX_TICK_FACTOR = 5.0
# starting tasks for which a report waits as long again, and the most it waits
_STARTING_PER_WAIT = 5
_MAX_DELAY_FACTOR = 20


def _pace_seconds(node_count: int) -> float:
    wanted = node_count / SIGNS_PER_SECOND
    return next((step for step in _STEPS_SECONDS if step >= wanted), _STEPS_SECONDS[-1])


def heartbeat_period_seconds(configured_seconds: float, node_count: int) -> float:
    """Return the heartbeat period of nodes: the one in the swarm's settings, or longer in a large swarm."""
    return max(configured_seconds, _pace_seconds(node_count))


def manager_silence_seconds(node_count: int) -> float:
    """Return how long a manager may send nothing before its nodes look for another one."""
    return _pace_seconds(node_count) * SIGNS_BEFORE_SILENCE


def opening_seconds(silence_seconds: float) -> float:
    """Return how long a node waits for each step of opening a session, given its last `manager_silence_seconds`.

    After a change of leader, all nodes wait in one queue. One that gave up would waste what was done for it, and go to
    the end of the queue.
    """
    return max(MIN_OPENING_SECONDS, silence_seconds)


def tick_factor(node_count: int) -> float:
    """Return how many times as long as usual managers wait for one that is silent although its process exists.

    With thousands of nodes a single step can take a second, and a needless election makes all of them connect anew.
    """
    return min(_pace_seconds(node_count), MAX_TICK_FACTOR)


def check_period_seconds(node_count: int) -> float:
    """Return how often a manager looks at least at what the kernel knows about a node's connection.

    The kernel itself closes the connections of dead hosts a second later than the manager of a small swarm does.
    """
    return _pace_seconds(node_count)


def report_delay_factor(starting_count: int) -> int:
    """Return how many times as long as usual a node collects changes of tasks before it reports them.

    Each report is an entry of the log, and work for all parts of the manager. While many tasks start, a few long
    reports therefore leave more of the processor to the containers.
    """
    return min(1 + starting_count // _STARTING_PER_WAIT, _MAX_DELAY_FACTOR)
