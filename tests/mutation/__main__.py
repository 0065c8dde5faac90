"""Makes one-line mistakes in a copy of core, compose, recipes and cli/fleet, and lists those that no test notices.

    scripts/mutate --seed 7                  60 lines of all four
    scripts/mutate --count 20 core/data/backups   only below these paths
    scripts/mutate core/data/copies/catalog.py:148    every mutation of one line

Only tests without root take part. The first run takes about ten minutes more, to find out what each one reaches.
"""

from __future__ import annotations

import argparse
import os
import sys
from concurrent.futures import ThreadPoolExecutor

from tests.mutation import reach
from tests.mutation.mutants import Mutant, mutants_of, sample
from tests.mutation.trial import catcher_of
from tests.suite.programs import CORES, NO_TESTS, run_pytest
from tests.suite.source_tree import REPOSITORY


def chosen_mutants(places: list[str], count: int, seed: int) -> list[Mutant]:
    named, sampled = [], {}
    for place in places:
        prefix, _, line = place.removeprefix("src/shoal/").partition(":")
        files = {path: text for path, text in reach.sources().items() if path.startswith(prefix)}
        if not files:
            sys.exit(f"{place}: name a path below one of {', '.join(reach.PACKAGES)}")
        if line:
            named += [each for file in files.items() for each in mutants_of(*file) if str(each.line) == line]
        else:
            sampled |= files
    return named + sample(sampled, count, seed)


def main() -> None:
    parser = argparse.ArgumentParser(
        "scripts/mutate", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("places", nargs="*", default=[""], metavar="PATH[:LINE]")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=60)
    given = parser.parse_args()
    os.chdir(REPOSITORY)
    if given.count < 1 or not (mutants := chosen_mutants(given.places, given.count, given.seed)):
        parser.error("there is nothing to mutate: name a line with a condition or a call, and a --count of 1 or more")
    unknown = [module for module in reach.modules() if reach.record_of(module) is None]
    if run_pytest(unknown, CORES, ["-p", "tests.mutation.reach", "-m", reach.MARKS]) not in (0, NO_TESTS):
        sys.exit("the tests must pass without a mutation")
    tests = reach.reaching((each.path, each.line) for each in mutants)

    def is_caught(mutant: Mutant) -> bool:
        seconds = tests[mutant.path, mutant.line]
        catcher = catcher_of(mutant, seconds)
        verdict = f"caught   {mutant}\n    by {catcher}" if catcher else f"SURVIVED {mutant}\n    {len(seconds)} tests"
        print(f"{verdict}\n", end="", flush=True)
        return bool(catcher)

    with ThreadPoolExecutor(CORES) as pool:
        caught = sum(pool.map(is_caught, mutants))
    print(f"seed {given.seed}: {caught} of {len(mutants)} mutations are caught, {caught / len(mutants):.0%}")


if __name__ == "__main__":
    main()
