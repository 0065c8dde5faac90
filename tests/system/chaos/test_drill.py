"""Short drills; `run.py` makes longer ones."""

import subprocess
from pathlib import Path

import pytest

from tests.suite.evidence import OF_SICK_DISKS
from tests.system.chaos.drill import FAULTS, Result, run_drill
from tests.system.chaos.project.steps import PROJECT_STEPS
from tests.system.chaos.replicated import REPLICATED_STEPS
from tests.system.chaos.sickness import TRIALS
from tests.system.chaos.stage import MountDisk, Setup, mount_memory_disk
from tests.system.etcd.server import needs_etcd

pytestmark = pytest.mark.root


def passed_drill(setup: Setup, plan: list[str], records: Path, mount_disk: MountDisk | None = None) -> Result:
    result = run_drill(setup, plan, records, mount_disk=mount_disk)
    assert not result.broken, "\n".join([result.script, *result.broken])
    assert result.totals["acknowledged rows"] >= len(plan)
    return result


def test_a_short_drill(tmp_path: Path) -> None:
    plan = ["release", "add_service", "roll_back", "release_bad", "kill", "drain", "prune", "reboot", "back_up"]
    result = passed_drill(Setup(), plan, tmp_path, mount_disk=mount_memory_disk)
    assert list(result.steps) == plan
    assert result.totals["heartbeats"]


def test_losses_and_lasting_failures(tmp_path: Path) -> None:
    plan = ["back_up", "move_data", "restore", "break_route", "switch_backup_method", "lose_disk", "lose_everything"]
    result = passed_drill(Setup(), plan, tmp_path)
    assert list(result.steps) == plan


@pytest.mark.logs_errors(*OF_SICK_DISKS)
@pytest.mark.parametrize(("kind", "etcd_members"), [(FAULTS, 0), pytest.param("etcd", 3, marks=needs_etcd)])
def test_faults_on_five_nodes(tmp_path: Path, kind: str, etcd_members: int) -> None:
    result = passed_drill(Setup(workers=2, etcd_members=etcd_members), [kind] * 8, tmp_path)
    assert result.totals["updates by racing clients"] > 20
    assert result.totals["reads by racing clients"] > 40


@pytest.mark.logs_errors(*OF_SICK_DISKS)
def test_sick_hosts(tmp_path: Path) -> None:
    plan = [*TRIALS, "sick"]
    assert list(passed_drill(Setup(), plan, tmp_path).steps) == plan


def test_the_script_repeats_the_steps(tmp_path: Path) -> None:
    passed_drill(Setup(), ["release", "crash", "roll_back"], tmp_path)
    done = subprocess.run(["bash", "repeat.sh"], cwd=tmp_path, capture_output=True, text=True, check=True, timeout=600)
    releases = [line.split()[2] for line in done.stdout.splitlines() if line.startswith("witness: release")]
    assert set(releases) == {"0", "1"}
    assert releases[-1] == "0"


@pytest.mark.logs_errors(*OF_SICK_DISKS)
def test_the_replicated_shop_survives_the_loss_of_any_host(tmp_path: Path) -> None:
    passed_drill(Setup(variant="replicated"), [*REPLICATED_STEPS, "power"], tmp_path)


def test_a_compose_project_takes_each_of_its_steps(tmp_path: Path) -> None:
    plan = sorted(PROJECT_STEPS, key=lambda name: name == "undo_release")
    assert list(passed_drill(Setup(variant="project"), plan, tmp_path).steps) == plan
