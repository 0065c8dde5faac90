"""Runs seeds of the raft simulation: a single one again, or many on all cores.

python -m tests.sim.raft.seeds --seed 17 [--mutation NAME]      one history, with the traceback of an error
python -m tests.sim.raft.seeds --from 0 --count 20000 [--processes 2]
python -m tests.sim.raft.seeds --mutations                      the number of seeds that each mutation needs
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

from tests.sim.raft.calm import run
from tests.sim.raft.mutations import MUTATIONS, mutated

SEEDS_PER_TASK = 50


def run_seed(seed: int, mutation: str | None = None) -> None:
    """Run one history; errors contain the command that reproduces them. Raises AssertionError."""
    try:
        with mutated(mutation):
            run(seed)
    except Exception as error:
        again = f"python -m tests.sim.raft.seeds --seed {seed}" + (f" --mutation {mutation}" if mutation else "")
        raise AssertionError(f"seed {seed}: {error!r}; again: {again}") from error


def run_block(first: int, count: int) -> list[str]:
    """Run some seeds; return the errors."""
    broken = []
    for seed in range(first, first + count):
        try:
            run_seed(seed)
        except AssertionError as error:
            broken.append(str(error))
    return broken


def run_many(first: int, count: int, processes: int) -> Iterator[str]:
    """Run seeds on several cores; yield errors as they occur."""
    starts = range(first, first + count, SEEDS_PER_TASK)
    counts = [min(SEEDS_PER_TASK, first + count - start) for start in starts]
    with ProcessPoolExecutor(processes, mp_context=get_context("spawn")) as pool:
        for broken in pool.map(run_block, starts, counts):
            yield from broken


def first_seed_to_catch(mutation: str, max_seeds: int) -> tuple[int, str] | None:
    """Return the first seed that detects a mutation, and the error; None if no seed does."""
    for seed in range(max_seeds):
        try:
            with mutated(mutation):
                run(seed)
        except AssertionError as error:
            return seed, str(error)
    return None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--mutation", choices=sorted(MUTATIONS))
    parser.add_argument("--mutations", action="store_true")
    parser.add_argument("--from", dest="first", type=int, default=0)
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--processes", type=int, default=2)
    given = parser.parse_args()
    began = time.perf_counter()
    if given.seed is not None:
        with mutated(given.mutation):
            world = run(given.seed)
        print(f"seed {given.seed}: clean, {world.referee.committed} entries, {world.now} rounds, {world.plan}")
        return 0
    if given.mutations:
        for name, mutation in MUTATIONS.items():
            caught = first_seed_to_catch(name, mutation.max_seeds)
            print(f"{name}: " + ("NOT CAUGHT" if caught is None else f"seed {caught[0]}: {caught[1]}"), flush=True)
        return 0
    broken = 0
    for text in run_many(given.first, given.count, given.processes):
        broken += 1
        print(text, flush=True)
    seconds = time.perf_counter() - began
    print(f"{given.count} seeds, {broken} broken, {seconds:.0f} s, {given.count / seconds:.0f} seeds a second")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
