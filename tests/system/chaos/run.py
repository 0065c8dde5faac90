"""The drill: an operator works on the example shop in a lab whose hosts fail, and a witness outside judges.

    python -m tests.system.chaos.run --seed 1-10 --steps 100 --parallel 3
    python -m tests.system.chaos.run --only release,roll_back,clock --steps 9

A seed draws the steps and faults; their timing is the machine's. A failure prints a script that repeats the steps.
The same command with the same --records continues a run: it counts the seeds that have passed, and runs the others.
"""

from __future__ import annotations

import argparse
import itertools
import pickle
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

from shoal.lib.files import write_stream
from tests.suite.source_tree import tree_id
from tests.system.chaos.drill import ANY, PROJECT_STEP_NAMES, STEP_NAMES, STEPS_PER_SAMPLE, Result, run_drill
from tests.system.chaos.recipe import RECIPE_STEPS
from tests.system.chaos.replicated import REPLICATED_STEPS
from tests.system.chaos.stage import Setup, running_stage
from tests.system.chaos.witness.evidence import Evidence
from tests.system.chaos.witness.visitor import read_news
from tests.system.daemon import REPOSITORY

STEPS_BY_VARIANT = {
    "single": STEP_NAMES,
    "replicated": (ANY, *REPLICATED_STEPS),
    "project": PROJECT_STEP_NAMES,
    "recipe": (ANY, *RECIPE_STEPS),
}


def replay(setup: Setup, script: Path) -> None:
    """Run a drill's script, and print between its output which requests fail and which release answers."""
    with running_stage(setup) as stage:
        release, is_over = "", False
        with subprocess.Popen(["bash", script], cwd=stage.shell.directory, env=stage.shell.environment) as process:
            while not is_over:
                time.sleep(0.2)
                if is_over := process.poll() is not None:
                    stage.end_visits()
                read_news(stage.visits, news := Evidence())
                for request in news.requests:
                    if not request.succeeded:
                        print(f"witness: {request}", flush=True)
                    elif not request.is_order and request.answer != release:
                        release = request.answer
                        print(f"witness: release {release} answers", flush=True)


def run_unless_passed(setup: Setup, plan: list[str], records: Path, keeps_going: bool) -> Result:
    passed = records / f"passed-{tree_id(without=records.parent)}.pickle"
    if passed.exists():
        *asked, result = pickle.loads(passed.read_bytes())
        if asked == [setup, plan]:
            print(f"seed {setup.seed} has passed in an earlier run", flush=True)
            return result
    result = run_drill(setup, plan, records, keeps_going)
    if not result.broken:
        write_stream(passed, [pickle.dumps((setup, plan, result))], 0o644)
    return result


def summary(results: list[Result]) -> str:
    steps, seconds, faults, totals = (
        sum((getattr(result, part) for result in results), Counter())
        for part in ("steps", "seconds", "faults", "totals")
    )
    lines = [f"{steps.total()} steps over {len(results)} seeds"]
    lines += [f"{count:7} {name}, {seconds[name] / count:.1f} s each" for name, count in steps.most_common()]
    lines += [f"{faults.total()} faults", *(f"{count:7} {name}" for name, count in faults.most_common())]
    lines += ["In all", *(f"{count:7} {name}" for name, count in totals.items())]
    pauses = sorted(each for result in results for each in result.pauses)
    for name, rows in itertools.groupby(pauses, key=lambda each: each[0]):
        _, pages, writes = zip(*rows, strict=True)
        lines.append(f"{len(pages):7} {name}: pages pause for up to {max(pages):.1f} s, writes {max(writes):.1f} s")
    for samples in filter(None, (result.samples for result in results)):
        lines.append(f"The most on one node, every {STEPS_PER_SAMPLE} steps (sizes in MiB)")
        for name in samples[0][0]:
            lines.append(f"{name:>16}" + "".join(f"{max(each[name] for each in nodes):7.0f}" for nodes in samples))
    broken = [text for result in results for text in result.broken]
    return "\n".join(lines + (broken or ["No rule was broken."]))


def seeds(text: str) -> range:
    first, _, last = text.partition("-")
    if not (found := range(int(first), int(last or first) + 1)):
        raise ValueError(text)
    return found


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=seeds, default="1", help="a number, or a range such as 1-10")
    parser.add_argument("--steps", type=int, default=100, help="for each seed")
    parser.add_argument("--parallel", type=int, default=1, help="how many drills run side by side")
    parser.add_argument("--only", default=ANY, help=f"take these steps in turn: {', '.join(STEP_NAMES)}")
    parser.add_argument("--keep-going", action="store_true", help="continue after a broken rule while the site answers")
    parser.add_argument("--revision", default="", help="run shoald and shoal of this commit")
    parser.add_argument("--variant", choices=STEPS_BY_VARIANT, default="single", help="of the application")
    parser.add_argument("--managers", type=int, default=3)
    parser.add_argument("--workers", type=int, default=0)
    parser.add_argument("--etcd-members", type=int, default=0, help="keep the swarm's state in an etcd of this size")
    parser.add_argument("--records", type=Path, help="directory for each seed's script and logs")
    parser.add_argument("--replay", type=Path, metavar="SCRIPT", help="run this script instead of drawing steps")
    given = parser.parse_args()
    given.only = given.only.split(",")
    if unknown := set(given.only) - set(STEPS_BY_VARIANT[given.variant]):
        parser.error(f"--only: there is no step {', '.join(unknown)}; see --help")
    if "etcd" in given.only and not given.etcd_members:
        parser.error("--only etcd needs --etcd-members")
    if min(given.steps, given.parallel, given.managers) < 1 or given.managers + given.workers < 2:
        parser.error("--steps, --parallel and --managers must be at least 1, and a drill needs two nodes")
    if given.revision:
        # a branch may move while the drills run
        words = ["git", "-C", REPOSITORY, "rev-parse", "--verify", "--short", f"{given.revision}^{{commit}}"]
        given.revision = subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip()
        if not given.revision:
            parser.error("--revision: this repository has no such commit")
    return given


def main() -> int:
    given = _parse_arguments()
    setups = [
        Setup(seed, given.managers, given.workers, given.etcd_members, given.revision, given.variant)
        for seed in given.seed
    ]
    if given.replay:
        replay(setups[0], given.replay.resolve())
        return 0
    records = given.records or Path(tempfile.mkdtemp(prefix="shoal-drill-records-"))
    plan = list(itertools.islice(itertools.cycle(given.only), given.steps))
    drill = partial(run_unless_passed, keeps_going=given.keep_going)
    with ProcessPoolExecutor(given.parallel) as pool:
        results = list(pool.map(drill, setups, itertools.repeat(plan), (records / str(seed) for seed in given.seed)))
    scripts = [result.script for result in results if result.broken]
    print(*scripts, summary(results), f"Scripts and logs are in {records}.", sep="\n")
    return 1 if scripts else 0


if __name__ == "__main__":
    sys.exit(main())
