"""Docker Compose itself judges how Shoal reads a project. `COMPOSE_SEEDS=0-5000` chooses the seeds of the long test."""

import os
import re
import shutil
from collections import Counter
from pathlib import Path

import pytest

from tests.property.real_compose.comparison import COMPOSE, Difference, Judge, compose_version
from tests.property.real_compose.generator import generate
from tests.property.real_compose.on_purpose import TABLE, reason_for
from tests.property.real_compose.projects import Sample, Tagged, shrunk
from tests.seeds import NEW_SEED
from tests.vectors.datadriven import vectors_folder

MANUAL = Path(__file__).parents[3] / "docs/internals/compose-corner-cases.md"


@pytest.fixture
def judge(tmp_path):
    if COMPOSE is None:
        pytest.skip("no Docker Compose to compare with: run scripts/setup --quick, or name one in COMPOSE_PEER")
    return Judge(tmp_path)


def unexplained(judge: Judge, sample: Sample) -> list[Difference]:
    return [difference for difference in judge.differences(sample) if not reason_for(sample, difference)]


def smallest_failure(judge: Judge, sample: Sample, path: str) -> str:
    small = shrunk(sample, lambda smaller: path in [difference.path for difference in unexplained(judge, smaller)])
    return f"{unexplained(judge, small)}\n{small}"


def check_seeds(judge: Judge, seeds: range) -> None:
    failed, on_purpose = {}, Counter()
    for seed in seeds:
        sample = generate(seed)
        rows = {difference.path: reason_for(sample, difference) for difference in judge.differences(sample)}
        on_purpose.update({row.case for row in rows.values() if row})
        if paths := [path for path, row in rows.items() if not row]:
            failed[seed] = paths[0]
    print(f"Compose {compose_version()}: {judge.compared_projects} projects, {judge.compared_builds} builds compared")
    print(*(f"{count} differ on purpose: {case}" for case, count in on_purpose.most_common()), sep="\n")
    if failed:
        seed = min(failed)
        pytest.fail(f"these seeds differ: {failed}\nthe first: {smallest_failure(judge, generate(seed), failed[seed])}")
    # a project that Compose refuses proves little
    assert judge.compared_projects > 0.8 * len(seeds)
    assert judge.compared_builds > 0.2 * len(seeds)


def test_a_sample_of_generated_projects(judge):
    check_seeds(judge, range(30))


@pytest.mark.search
@pytest.mark.seeded
def test_many_generated_projects(judge):
    usual = f"{NEW_SEED}-{NEW_SEED + 50}" if NEW_SEED else "30-1000"
    first, end = os.environ.get("COMPOSE_SEEDS", usual).split("-")
    check_seeds(judge, range(int(first), int(end)))


def test_the_files_of_other_projects(judge, tmp_path):
    folder, failed = shutil.copytree(vectors_folder("compose"), tmp_path / "others"), {}
    files = sorted([*folder.rglob("*.yaml"), *folder.rglob("*.yml")])
    for file in files:
        # a deployment reads these, `docker compose config` doesn't
        for name in re.findall(r"(?m)^    file: ([\w./-]+)$", file.read_text()):
            if not name.startswith("/") and not (file.parent / name).exists():
                Sample({name: "stand-in"}).write(file.parent)
        sample = Sample({file.name: file.read_text()}, named_files=[file.name])
        if found := [each for each in judge.differences_in(file.parent, sample) if not reason_for(sample, each)]:
            failed[str(file.relative_to(folder))] = found
    print(f"{judge.compared_projects} of {len(files)} files compared")
    assert not failed, "\n".join(f"{name}: {found}" for name, found in failed.items())
    assert judge.compared_projects > len(files) / 2


@pytest.mark.parametrize("row", TABLE, ids=lambda row: row.case)
def test_each_row_of_the_table_is_still_a_difference(judge, row):
    assert judge.differences(row.example)


def test_the_manual_has_the_same_table():
    first_section = MANUAL.read_text().partition("\n## ")[0]
    rows = re.findall(r"(?m)^\| (.*) \| (.*) \|$", first_section)[1:]
    assert rows == [(row.case, row.reason) for row in TABLE]


def test_a_failure_is_shrunk_to_its_cause():
    web = {"image": "app", "ports": Tagged("!override", [80, 81]), "user": "root"}
    sample = Sample({"compose.yaml": [{"services": {"web": web, "db": {}}}], "a.env": ["A=1"]}, profiles=["dev"])
    small = shrunk(sample, lambda smaller: "81" in str(smaller))
    assert small == Sample({"compose.yaml": [{"services": {"web": {"ports": [81]}}}]})
