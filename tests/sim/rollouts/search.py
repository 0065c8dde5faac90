"""Visits every state that a release can reach with a number of disturbances, and judges each step on the way.

python -m tests.sim.rollouts.search                                   all configurations
python -m tests.sim.rollouts.search 'canary,rollback,*,3,*'           those that match a pattern
python -m tests.sim.rollouts.search --results FILE                    skips what passed in an earlier run

A configuration is STRATEGY,FAILURE_ACTION,KIND,SLOTS,FLAW. For each broken rule it prints the shortest history.
"""

from __future__ import annotations

import argparse
import fnmatch
import sys
from collections import deque
from dataclasses import dataclass, field
from pathlib import Path

from shoal.model.states import NodeState
from tests.sim.rollouts import rules
from tests.sim.rollouts.configurations import Configuration, all_configurations
from tests.sim.rollouts.events import Events
from tests.sim.rollouts.world import World
from tests.suite.source_tree import tree_id


@dataclass
class Visit:
    """A state: the shortest way there, the fewest disturbances on any way, and where a calm swarm goes from it."""

    history: tuple[str, ...]
    disturbances: int
    verdict_at_end: rules.Broken | None
    calm_next: Visit | None = None
    walk: int = 0


@dataclass
class Outcome:
    state_count: int = 0
    broken: dict[str, str] = field(default_factory=dict)

    def note(self, error: rules.Broken, history: tuple[str, ...]) -> None:
        rule, what = error.args
        self.broken.setdefault(rule, f"{rule}: {what}\n    after: a person deploys B; {'; '.join(history)}")


def search(configuration: Configuration, max_disturbances: int, until_broken: str = "") -> Outcome:
    """Search breadth-first, so that the first history which breaks a rule is a shortest one."""
    world, outcome = World(configuration), Outcome()
    events = Events(world)
    events.begin()
    first = Visit((), 0, _verdict_at_end(world))
    visits, queue = {world.key(): first}, deque([(first, world.save(), first.history, 0)])
    while queue and until_broken not in outcome.broken:
        visit, state, history, disturbances = queue.popleft()
        world.restore(state)
        for position, event in enumerate(list(events.possible())):
            used, way = disturbances + event.is_disturbance, (*history, event.text)
            if used > max_disturbances:
                continue
            world.restore(state)
            try:
                event.happen()
            except rules.Broken as error:
                outcome.note(error, way)
                continue
            key = world.key()
            if key not in visits:
                visits[key] = Visit(way, max_disturbances + 1, _verdict_at_end(world))
            if used < visits[key].disturbances:
                visits[key].disturbances = used
                queue.append((visits[key], world.save(), way, used))
            if position == 0:
                visit.calm_next = visits[key]
    for end in sorted(_ends(list(visits.values())), key=lambda each: len(each.history)):
        if end.verdict_at_end is not None:
            outcome.note(end.verdict_at_end, end.history)
    outcome.state_count = len(visits)
    return outcome


def _verdict_at_end(world: World) -> rules.Broken | None:
    try:
        rules.judge_end(world.configuration, world.ledger, world.sight(), not world.nodes_in(NodeState.DOWN))
    except rules.Broken as error:
        return error.with_traceback(None)
    return None


def _ends(visits: list[Visit]) -> list[Visit]:
    """Return a state of each circle in which a calm swarm ends up. Most are a single state."""
    ends = []
    for walk, start in enumerate(visits, start=1):
        visit = start
        while visit is not None and not visit.walk:
            visit.walk, visit = walk, visit.calm_next
        if visit is not None and visit.walk == walk:
            ends.append(visit)
    return ends


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("patterns", nargs="*", default=["*"])
    parser.add_argument("--disturbances", type=int, help="instead of the published bounds")
    parser.add_argument("--results", type=Path)
    given = parser.parse_args()
    passed = given.results.read_text().splitlines() if given.results and given.results.exists() else []
    tree = f"{tree_id(without=given.results, with_pages=False)} " if given.results else ""
    state_count = broken_count = 0
    for configuration in all_configurations():
        disturbances = configuration.max_disturbances if given.disturbances is None else given.disturbances
        name = f"{tree}{configuration} with {disturbances}:"
        is_chosen = any(fnmatch.fnmatch(str(configuration), pattern) for pattern in given.patterns)
        if not is_chosen or any(line.startswith(name) for line in passed):
            continue
        outcome = search(configuration, disturbances)
        print(f"{name} {outcome.state_count} states", *outcome.broken.values(), sep="\n  ", flush=True)
        state_count += outcome.state_count
        broken_count += bool(outcome.broken)
        if given.results and not outcome.broken:
            passed.append(f"{name} {outcome.state_count} states")
            given.results.write_text("\n".join(passed) + "\n")
    print(f"{state_count} states; {broken_count} configurations break a rule")
    return 1 if broken_count else 0


if __name__ == "__main__":
    sys.exit(main())
