"""The reserve and the watch of memory, on files that stand for cgroups of version 2."""

import subprocess
from pathlib import Path

import pytest

from shoal.core.containers.oom_score import choose_hog
from shoal.engine.pressure import watch
from shoal.engine.pressure.background import BackgroundPrograms
from shoal.engine.pressure.watch import PressureWatch
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.model.base import replace
from shoal.model.containers.container import SERVICE_NAME_LABEL, Container, ContainerConfig, ContainerState, RunStatus
from tests.unit.engine.runtime.test_oci import HOST

MIB = 1 << 20
APP = Container(
    id="app",
    config=ContainerConfig(name="app.1", image="app", labels={SERVICE_NAME_LABEL: "app"}),
    image_id="",
    created_at_ns=0,
    state=ContainerState(status=RunStatus.RUNNING),
)


@pytest.fixture
def common(tmp_path: Path) -> Path:
    (tmp_path / "shoal-d" / "app").mkdir(parents=True)
    return tmp_path / "shoal-d"


def started(common: Path, host_mib: int = 960, container: Container = APP) -> PressureWatch:
    root = common.parent
    host = replace(HOST, cgroup_v2=True, cgroup_mounts=(str(root),), memory_bytes=host_mib * MIB)
    made = PressureWatch(ContainerLayout(root, root, root, "d", host), lambda: [container])
    made.poll()
    return made


def test_the_limit_waits_for_room_follows_the_host_and_yields_to_an_administrator(common: Path) -> None:
    limit = common / "memory.max"
    (common / "memory.current").write_text(str(700 * MIB))
    assert [each.about for each in started(common).problems()] == ["reserve"]
    assert not limit.exists()
    (common / "memory.stat").write_text(f"active_file {300 * MIB}")
    assert not started(common).problems()
    assert limit.read_text() == str(560 * MIB)
    started(common, 2000)
    assert limit.read_text() == str(1548 * MIB)
    limit.write_text("123")
    started(common)
    assert limit.read_text() == "123"


def test_the_first_container_is_limited_before_the_next_poll(tmp_path: Path) -> None:
    common = tmp_path / "shoal-d"
    watching = started(common)
    (common / "app").mkdir(parents=True)
    watching.note_start(APP, is_new=True)
    assert (common / "memory.max").read_text() == str(560 * MIB)
    assert (common / "pids.max").exists()


@pytest.mark.parametrize(("own_limit_hits", "about", "outlasts_task"), [(0, "node", True), (1, "service/app", False)])
def test_a_killed_child_is_reported(common: Path, monkeypatch, own_limit_hits, about, outlasts_task) -> None:
    counters = {"oom_kill": 0, "MemAvailable:": 900_000}
    monkeypatch.setattr(watch, "_kernel_counter", lambda _path, name: counters[name])
    watching = started(common)
    (common / "app" / "memory.events").write_text(f"oom {own_limit_hits}\noom_kill 1")
    counters["oom_kill"] = 1
    watching.poll()
    (problem,) = watching.problems()
    assert (problem.about, problem.is_risk, "SIZE app" in problem.remedy) == (about, False, True)
    watching.note_end(APP)
    assert bool(watching.problems()) == outlasts_task


def test_an_adopted_container_gets_a_limit_on_processes(common: Path) -> None:
    watching, limit = started(common), common / "app" / "pids.max"
    watching.note_start(replace(APP, config=replace(APP.config, pids_limit=9)), is_new=True)
    assert not limit.exists()
    watching.note_start(APP, is_new=False)
    for cgroup in (common, common / "app"):
        (cgroup / "pids.current").write_text(limit.read_text())
    (problem,) = watching.problems()
    assert "--limit-pids NUMBER app" in problem.remedy


def test_background_programs_are_killed_first_and_share_the_containers_memory(common: Path) -> None:
    programs = BackgroundPrograms()
    programs.cgroup = str(common / "back ground")
    with subprocess.Popen([*programs.prefix(), "cat", "/proc/self/oom_score_adj"], stdout=subprocess.PIPE) as process:
        assert process.stdout.read() == b"1000\n"
    assert int(Path(programs.cgroup, "cgroup.procs").read_text()) == process.pid


def test_the_largest_stateless_container_goes_first_while_memory_is_short(common: Path) -> None:
    watching = started(common)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        score = Path(f"/proc/{process.pid}/oom_score_adj")
        score.write_text("900")
        (common / "app" / "cgroup.procs").write_text(str(process.pid))
        for used_mib, expected in ((500, 990), (1, 900)):
            for cgroup in (common, common / "app"):
                (cgroup / "memory.current").write_text(str(used_mib * MIB))
            watching.poll()
            assert int(score.read_text()) == expected


@pytest.mark.parametrize(
    ("used_mib", "app_mib", "cached_mib", "stalled_percent", "score", "is_killed"),
    [
        (540, 400, 10, 60, 0, True),
        (540, 400, 10, 5, 0, False),
        # a database reads more than its cache holds
        (470, 400, 90, 60, 0, False),
        # a container thrashes at its own limit
        (420, 400, 10, 60, 0, False),
        # the database has the memory
        (540, 40, 10, 60, 0, False),
        (540, 400, 10, 60, 800, False),
    ],
)
def test_only_thrashing_that_a_stateless_container_explains_is_ended(
    common: Path, used_mib, app_mib, cached_mib, stalled_percent, score, is_killed
) -> None:
    app = replace(APP, config=replace(APP.config, oom_score_adj=score))
    watching = started(common, container=app)
    (common / "memory.current").write_text(str((used_mib + cached_mib) * MIB))
    (common / "memory.stat").write_text(f"active_file {cached_mib * MIB}")
    (common / "memory.pressure").write_text(f"some avg10={stalled_percent}.00 avg60=1.00 avg300=0.10 total=7")
    (common / "app" / "memory.current").write_text(str(app_mib * MIB))
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        (common / "app" / "cgroup.procs").write_text(str(process.pid))
        watching.poll()
    assert (process.returncode, watching.has_killed(app)) == (-9 * is_killed, is_killed)
    watching.note_end(app)
    assert [each.about for each in watching.problems()] == ["thrashing"] * is_killed
    assert not watching.has_killed(app)


def test_an_upgrade_kills_nothing_on_a_host_that_thrashes_already(common: Path) -> None:
    for cgroup in (common, common / "app"):
        (cgroup / "memory.current").write_text(str(950 * MIB))
    (common / "memory.pressure").write_text("some avg10=90.00")
    assert not started(common).has_killed(APP)


def test_no_hog_overtakes_a_larger_build_or_a_users_score() -> None:
    configs = {
        "app": APP.config,
        "db": replace(APP.config, default_oom_score=0),
        "own": replace(APP.config, oom_score_adj=950),
    }
    assert [choose_hog(configs, {"app": 30, larger: 60}, 100) for larger in ("db", "own", "build")] == ["app", "", ""]
