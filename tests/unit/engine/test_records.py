"""Records of containers on disk."""

from __future__ import annotations

from pathlib import Path

from shoal.engine import records
from shoal.engine.keeper.wire import EXIT_FILE
from shoal.model.containers.container import Container, ContainerConfig, ContainerState


def test_failed_start_is_known_after_a_restart_of_the_daemon(tmp_path: Path) -> None:
    directory = tmp_path / "c"
    directory.mkdir()
    state = ContainerState(status="created")
    config = ContainerConfig(name="n", image="i")
    records.save_container(directory, Container(id="c", config=config, image_id="i", created_at_ns=1, state=state))
    (directory / EXIT_FILE).write_text('{"code": 0, "finished_at_ns": 3, "started_at_ns": 2}')
    failure = records.FailedStart(code=128, error="port is allocated", at_ns=4, started_at_ns=2, finished_at_ns=3)
    records.save_failure(directory, failure, tmp_path)
    found = records.load_container(directory)
    assert found is not None
    # it has run before, so it may start with the daemon
    assert (found.state.status, found.state.exit_code, found.state.error) == ("exited", 128, "port is allocated")
    records.forget_run(directory)
    assert records.load_container(directory) == Container(
        id="c", config=config, image_id="i", created_at_ns=1, state=state
    )


def test_a_record_that_a_crash_left_empty_counts_as_missing(tmp_path: Path) -> None:
    (tmp_path / records.RECORD_FILE).touch()
    assert records.load_container(tmp_path) is None
