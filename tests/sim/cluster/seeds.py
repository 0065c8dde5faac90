"""Runs seeds of the cluster simulation: a single one again, or many on several cores.

python -m tests.sim.cluster.seeds --seed 17 [--light] [--verbose]      one history, with a log of all events
python -m tests.sim.cluster.seeds --from 0 --count 1000 [--light] [--processes 2]
python -m tests.sim.cluster.seeds --mutation NAME                      the seed that detects a deliberate fault

The light world has no Raft, certificates or files, and is much faster.
"""

from __future__ import annotations

import argparse
import gc
import hashlib
import json
import os
import subprocess
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass

from tests.sim.cluster.rules import RULES
from tests.sim.hash_seed import HASH_SEED, fix_hash_seed

COMMAND = (sys.executable, "-m", "tests.sim.cluster.seeds")
# each history leaks some memory
MAX_FULL_SEEDS_PER_PROCESS = 25
MAX_LIGHT_SEEDS_PER_PROCESS = 250


@dataclass
class Outcome:
    """Of one history. `again` is the command that repeats it, `digest` tells it from others."""

    seed: int
    again: str
    broken: dict[str, str]
    judged: dict[str, int]
    seen: dict[str, int]
    digest: str
    cpu_seconds: float

    def complaint(self) -> str:
        lines = [f"seed {self.seed} breaks {rule} {what}" for rule, what in self.broken.items()]
        return "\n".join([*lines, f"  again: {self.again}"])


def run_seed(
    seed: int, is_light: bool, mutation: str | None = None, says: Callable[[str], None] | None = None
) -> Outcome:
    """Run one history in this process."""
    from tests.sim.cluster.full_world import FullWorld
    from tests.sim.cluster.light_world import LightWorld
    from tests.sim.cluster.mutations import mutated

    began = time.process_time()
    gc.collect()
    # what is left, mostly modules, needn't be searched for garbage again
    gc.freeze()
    world = (LightWorld if is_light else FullWorld)(seed, says)
    judge = world.judge
    try:
        with mutated(mutation):
            world.run()
    except Exception as error:
        judge.unexpected("".join(traceback.format_exception(error)[-4:]))
    judge.seen["leaders"] = len(judge.leaders)
    options = " --light" * is_light + (f" --mutation {mutation}" if mutation else "")
    again = f"python -m tests.sim.cluster.seeds --seed {seed}{options}"
    course = (sorted(judge.entries), judge.leaders, world.network.frames, world.loop.now, list(world.facts.tasks))
    digest = hashlib.sha256(repr(course).encode()).hexdigest()
    return Outcome(
        seed, again, judge.broken, dict(judge.judged), dict(+judge.seen), digest, time.process_time() - began
    )


def run_apart(block: range, is_light: bool) -> list[Outcome]:
    """Run seeds in a new process."""
    options = ["--json", "--from", str(block.start), "--count", str(len(block)), *["--light"] * is_light]
    environment = {**os.environ, "PYTHONHASHSEED": HASH_SEED}
    done = subprocess.run([*COMMAND, *options], stdout=subprocess.PIPE, env=environment, text=True, check=True)
    return [Outcome(**json.loads(line)) for line in done.stdout.splitlines()]


def run_many(seeds: range, is_light: bool, processes: int) -> Iterator[Outcome]:
    """Run seeds on several cores; yield the outcomes in order."""
    size = min(MAX_LIGHT_SEEDS_PER_PROCESS if is_light else MAX_FULL_SEEDS_PER_PROCESS, -(-len(seeds) // processes))
    blocks = [seeds[start : start + size] for start in range(0, len(seeds), size)]
    # threads that wait for processes: a process pool with `max_tasks_per_child` can hang (Python 3.11)
    with ThreadPoolExecutor(processes) as pool:
        for outcomes in pool.map(lambda block: run_apart(block, is_light), blocks):
            yield from outcomes


def summary(outcomes: list[Outcome]) -> str:
    """Return in how many histories each rule applied and was broken, and in how many each situation occurred."""
    judged = Counter(rule for outcome in outcomes for rule in outcome.judged)
    broken = Counter(rule for outcome in outcomes for rule in outcome.broken)
    seen = Counter(what for outcome in outcomes for what in outcome.seen)
    totals = sum((Counter(outcome.seen) for outcome in outcomes), Counter[str]())
    cpu_seconds = sum(outcome.cpu_seconds for outcome in outcomes) / len(outcomes)
    failed = sum(bool(outcome.broken) for outcome in outcomes)
    return "\n".join(
        [
            f"{'situation':48}{'histories':>10}{'times':>10}",
            *(f"{what:48}{seen[what]:10}{totals[what]:10}" for what in sorted(seen)),
            f"\n{'rule':48}{'applied in':>10}{'broken in':>10}",
            *(f"{rule:48}{judged[rule]:10}{broken[rule] or '':10}".rstrip() for rule in RULES),
            f"\n{len(outcomes)} histories, {failed or 'none'} broken, {cpu_seconds:.2f} s of CPU each",
        ]
    )


def catch(name: str) -> bool:
    """Print which of the first seeds detects a mutation by the rule that it breaks; return whether one does."""
    from tests.sim.cluster.mutations import MUTATIONS

    mutation = MUTATIONS[name]
    for seed in range(mutation.max_seeds):
        if what := run_seed(seed, mutation.is_light, name).broken.get(mutation.rule):
            print(f"{name}: seed {seed} breaks {mutation.rule} {what}")
            return True
    print(f"{name}: NOT CAUGHT by {mutation.rule}")
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--light", action="store_true", help="in the light world")
    parser.add_argument("--verbose", action="store_true")
    parser.add_argument("--mutation", help="put this fault into the code; alone: which seed catches it")
    parser.add_argument("--from", dest="first", type=int, default=0)
    parser.add_argument("--count", type=int, default=20)
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--progress", action="store_true", help="say every now and then how many seeds are done")
    parser.add_argument("--json", action="store_true", help="run in this process, and print each outcome as JSON")
    given = parser.parse_args()
    fix_hash_seed()
    if given.seed is not None:
        outcome = run_seed(given.seed, given.light, given.mutation, print if given.verbose else None)
        print(outcome.complaint() if outcome.broken else f"seed {given.seed}: clean, {outcome.seen}")
        return 1 if outcome.broken else 0
    if given.mutation is not None:
        return 0 if catch(given.mutation) else 1
    seeds = range(given.first, given.first + given.count)
    if given.json:
        for seed in seeds:
            print(json.dumps(asdict(run_seed(seed, given.light))), flush=True)
        return 0
    outcomes = []
    for outcome in run_many(seeds, given.light, given.processes):
        outcomes.append(outcome)
        if outcome.broken:
            print(outcome.complaint(), flush=True)
        if given.progress and len(outcomes) % MAX_LIGHT_SEEDS_PER_PROCESS == 0:
            print(f"{len(outcomes)} done", file=sys.stderr, flush=True)
    print(summary(outcomes))
    return 1 if any(outcome.broken for outcome in outcomes) else 0


if __name__ == "__main__":
    sys.exit(main())
