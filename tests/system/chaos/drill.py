"""One drill: draws steps and faults from a seed, and has the witness judge after each."""

from __future__ import annotations

import dataclasses
import random
import shlex
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.system.chaos.clients import NAMES
from tests.system.chaos.faults import KINDS, Faults
from tests.system.chaos.operator import Operator
from tests.system.chaos.project.steps import PROJECT_STEPS, open_project
from tests.system.chaos.recipe import RecipeDrill
from tests.system.chaos.recovery import Recovery
from tests.system.chaos.replicated import ReplicatedDrill
from tests.system.chaos.result import Result
from tests.system.chaos.shell import FUNCTIONS
from tests.system.chaos.stage import MountDisk, Setup, Stage, running_stage
from tests.system.chaos.steps import STEPS
from tests.system.chaos.steps.opening import open_shop
from tests.system.chaos.witness.evidence import Evidence, Period
from tests.system.chaos.witness.rules import judge
from tests.system.chaos.witness.timeline import seen_outages
from tests.system.chaos.witness.visitor import read_news
from tests.system.daemon import REPOSITORY
from tests.system.resource_use import sample

# In a plan: a step that the seed chooses, and one that consists of faults of any kind.
ANY, FAULTS = "any", "faults"
STEP_NAMES = (ANY, FAULTS, *KINDS, *STEPS)
PROJECT_STEP_NAMES = (ANY, FAULTS, *KINDS, *PROJECT_STEPS)
FAULTS_WEIGHT = 7
FAULTS_IN_A_ROW = (1, 1, 1, 1, 2, 3)
SHARE_OF_DISTURBED_STEPS = 0.08
SHARE_OF_DISASTERS = 0.5
# a notification about trouble may arrive this long after it
AFTERMATH_SECONDS = 15.0
# after these, the swarm's times can't be compared with the witness's, or its history is gone
ENDS_TIMELINE = {"jump_clock", "lose_everything"}
EXAMPLES_PER_RULE = 3
STEPS_PER_SAMPLE = 10


def run_drill(
    setup: Setup, plan: Sequence[str], records: Path, keeps_going: bool = False, mount_disk: MountDisk | None = None
) -> Result:
    """Take the steps that `plan` names, or others where they don't apply. Leave script and logs in `records`."""
    with running_stage(setup, mount_disk) as stage:
        drill = {"replicated": ReplicatedDrill, "recipe": RecipeDrill}.get(setup.variant, Drill)(stage)
        try:
            drill.run(plan, keeps_going)
        finally:
            drill.result.script = _script(stage)
            _save_records(stage, records)
    return drill.result


class Drill:
    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._open, self._steps = (
            (open_project, PROJECT_STEPS) if stage.setup.variant == "project" else (open_shop, STEPS)
        )
        self._evidence = Evidence()
        self._recovery = Recovery(stage, self._evidence)
        self._operator = Operator(stage, self._evidence, self._recovery)
        self._reported: set[str] = set()
        self._title = "opening"
        self._calm_from = 0.0
        self.result = Result()

    def run(self, plan: Sequence[str], keeps_going: bool) -> None:
        may_lose_everything = set(plan) == {ANY} and "lose_everything" in self._steps
        if may_lose_everything and random.Random(self._stage.setup.seed).random() < SHARE_OF_DISASTERS:
            plan = [*plan[:-1], "lose_everything"]
        try:
            self._open(self._operator)
            self._recovery.wait()
            for number, name in enumerate(plan, 1):
                self._take_step(number, name)
                self._judge()
                if number % STEPS_PER_SAMPLE == 0:
                    self.result.samples.append([sample(node) for node in self._stage.lab.nodes if node.daemon])
                if self.result.broken and not keeps_going:
                    break
            self._recovery.read_timeline()
            self._judge_clients()
        except AssertionError as error:
            self._report(f"the drill can't go on: {error}")
        self._stage.end_visits()
        self._judge()
        self._count()

    def _take_step(self, number: int, planned: str) -> None:
        # its own numbers, so that a step which goes differently doesn't shift those of the others
        chance, began = random.Random(f"{self._stage.setup.seed} {number}"), time.monotonic()
        weights = {name: step.weight for name, step in self._steps.items() if step.applies(self._operator)}
        name = planned
        if planned == ANY or planned in self._steps.keys() - weights.keys():
            (name,) = chance.choices([FAULTS, *weights], [FAULTS_WEIGHT, *weights.values()])
        step = self._steps.get(name)
        if step is None:
            count = chance.choice(FAULTS_IN_A_ROW)
        else:
            count = int(planned == ANY and step.allows_fault and chance.random() < SHARE_OF_DISTURBED_STEPS)
        faults = [Faults(self._stage, chance, name if name in KINDS else "").draw() for _ in range(count)]
        names, line = [name for name, _ in faults], "; ".join(line for _, line in faults)
        if ENDS_TIMELINE.intersection([name, *names]):
            self._recovery.read_timeline()
        self._title = f"step {number}, {' + '.join([name, *names])}"
        self._stage.shell.script.append(f"\necho '== {self._title}'")
        self._stage.shell.transcript.append(f"\n== {self._title}")
        is_trouble = step is None or step.is_trouble or faults or self._operator.paused
        if step is None:
            with self._recovery.fault(line):
                pass
        else:
            self._operator.begin_step(number, chance, line and f"sleep {chance.uniform(0, 2):.1f}; {line}")
            step.take(self._operator)
            self._recovery.wait()
        seconds = time.monotonic() - began
        if is_trouble:
            self._calm_from = time.monotonic() + AFTERMATH_SECONDS
            self._evidence.troubles.append(Period(began, time.monotonic()))
        else:
            self._evidence.planned.append(Period(max(began, self._calm_from), time.monotonic()))
        self.result.steps[name] += 1
        self.result.seconds[name] += seconds
        self.result.faults.update(names)
        print(f"seed {self._stage.setup.seed}, {self._title}: {seconds:.1f} s", flush=True)

    def _judge(self) -> None:
        read_news(self._stage.visits, self._evidence)
        for rule, found in judge(self._evidence).items():
            if new := [each for each in found if each not in self._reported]:
                self._reported.update(new)
                self._report("\n    ".join([f'"{rule}" is broken ({len(new)}):', *new[:EXAMPLES_PER_RULE]]))

    def _judge_clients(self) -> None:
        for client in self._stage.clients:
            assert not client.trouble, client.trouble
            for node in self._stage.managers:
                for name in NAMES:
                    assert client.read(name, self._stage.lab.node(node)) != "failed", f"{node} does not answer"
        self._stage.recorder.judge()

    def _report(self, text: str) -> None:
        self.result.broken.append(f"seed {self._stage.setup.seed}, {self._title}: {text}")
        print(self.result.broken[-1], flush=True)
        self._stage.shell.transcript.append(self._stage.shell.look("docker stack ps --no-trunc shop").output)

    def _count(self) -> None:
        requests, paths = self._evidence.requests, [path for _, path, _ in self._evidence.calls]
        self.result.totals.update(
            {
                "requests": len(requests),
                "failed requests, excused or not": sum(not each.succeeded for each in requests),
                "acknowledged rows": sum(each.is_order and each.succeeded for each in requests),
                "checked claims": len(self._evidence.claims) + len(self._evidence.releases),
                "notifications": paths.count("/alerts"),
                "heartbeats": paths.count("/heartbeat"),
                "outages of a minute": len(self._evidence.checks),
                "outages compared with the timeline": len(seen_outages(self._evidence)),
                "restores": len(self._evidence.given_up),
                "runs of the job": paths.count("/job"),
                "backups": len(list(self._stage.shell.directory.glob("repository/snapshots/*"))),
                "updates by racing clients": self._stage.recorder.outcomes["update done"],
                "reads by racing clients": self._stage.recorder.outcomes["read seen"],
            }
        )


def _script(stage: Stage) -> str:
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in dataclasses.asdict(stage.setup).items()]
    replay = shlex.join(["env", f"PYTHONPATH={REPOSITORY}", sys.executable, "-m", "tests.system.chaos.run", *flags])
    head = [
        "#!/bin/bash",
        "# Run it as root. It starts itself again in a new lab, where the witness prints what it is answered.",
        f'[ -n "$WITNESS" ] || exec {replay} --replay "$0"',
    ]
    return "\n".join([*head, FUNCTIONS, *stage.shell.script, ""])


def _save_records(stage: Stage, records: Path) -> None:
    records.mkdir(parents=True, exist_ok=True)
    (records / "repeat.sh").write_text(_script(stage))
    (records / "transcript.txt").write_text("\n".join(stage.shell.transcript))
    shutil.copy(stage.visits.name, records)
    for node in stage.lab.nodes:
        shutil.copy(node.log_path, records / f"{node.name}.log")
