"""What the only task of a server writes to an anonymous volume is its data, like that of a named one."""

import pytest

from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import deploy, releases_of, service

ROWS = [1, 2, 3]
ON_WORKERS = {"placement": {"constraints": ["node.role==worker"]}}


def app(release, settings=ON_WORKERS, volumes=("/data",), **more):
    return service(release, deploy=settings, volumes=volumes, **more)


def redis(release, settings=ON_WORKERS, volumes=(), **more):
    return app(release, settings, volumes, image="redis:8", **more)


def mounts(swarm, name="shop_app"):
    """Return the host and the volume at /data of each container, by its slot."""
    found = {}
    for host in swarm.hosts.values():
        for run in host.engine.runs.values():
            for mount in run.config.mounts:
                if mount.target == "/data" and slot_of(run).startswith(f"{name}."):
                    found[int(slot_of(run).rpartition(".")[2])] = (host, mount.source)
    return found


def rows(swarm, name="shop_app"):
    (host, volume), *_ = swarm.until(lambda: mounts(swarm, name)).values()
    return host.volumes.rows.get(volume)


def write(swarm, name="shop_app"):
    ((host, volume),) = mounts(swarm, name).values()
    host.volumes.rows[volume] = list(ROWS)
    swarm.pass_seconds(1)
    return host, volume


def save_when_stopped(swarm, monkeypatch):
    """As Redis does."""
    ((host, volume),) = mounts(swarm).values()
    (run,) = (each for each in host.engine.runs.values() if slot_of(each).startswith("shop_app."))
    end = host.engine._end

    def save_and_end(ending, *how):
        if ending is run:
            host.volumes.rows[volume] = list(ROWS)
        end(ending, *how)

    monkeypatch.setattr(host.engine, "_end", save_and_end)
    return host


def task_ids(swarm):
    return {run.task_id for host in swarm.hosts.values() for run in host.engine.runs.values()}


def all_volumes(swarm):
    return [volume.name for host in swarm.hosts.values() for volume in host.engine.volumes.local()]


def failures(swarm):
    return [each.text for each in swarm.findings() if each.cause in ("abandoned-data", "damaged-data", "missing-data")]


@pytest.mark.parametrize("make", [app, redis])
def test_keeping_restarts_nothing_and_changes_no_plan(swarm, make):
    deploy(swarm, app=make(1))
    tasks, spec = task_ids(swarm), swarm.get("/services/shop_app")["Spec"]
    host, volume = write(swarm)
    assert volume in swarm.store.view.node(host.node_id).volumes
    assert swarm.get("/services/shop_app")["Spec"] == spec
    assert "Nothing has changed" in deploy(swarm, app=make(1))
    swarm.shoal("service update --label-add a=b shop_app")
    assert task_ids(swarm) == tasks


@pytest.mark.parametrize("make", [app, redis])
def test_the_files_outlast_updates_an_undo_and_a_rollback(swarm, make):
    deploy(swarm, app=make(1))
    write(swarm)
    for release, flaw in ((2, ""), (3, "crash:1"), (4, "")):
        deploy(swarm, fails=bool(flaw), app=make(release, flaw=flaw))
        assert rows(swarm) == ROWS
    for command in ("rollback --accept-losses", "service rollback shop_app", "restart shop_app"):
        swarm.shoal(command)
        assert rows(swarm) == ROWS
    swarm.shoal("stop shop_app")
    swarm.shoal("start shop_app")
    assert rows(swarm) == ROWS


def test_a_rollback_to_a_release_before_the_first_write_keeps_the_files(swarm):
    deploy(swarm, app=redis(1))
    deploy(swarm, app=redis(2))
    write(swarm)
    assert "no longer has" not in swarm.shoal("rollback --accept-losses")
    assert (rows(swarm), releases_of(swarm, "app")) == (ROWS, [1])


def test_the_task_waits_for_its_host_whichever_client_has_made_it(swarm):
    swarm.start("queue", "--mount target=/data")
    host, _ = write(swarm, "queue")
    host.power_off()
    swarm.pass_seconds(120)
    swarm.change_leader()
    assert f"waits for node {host.name}" in swarm.shoal("status", fails=True)
    assert not swarm.places("queue")
    swarm.switch_on(host)
    assert rows(swarm, "queue") == ROWS


@pytest.mark.parametrize("why", ["empty", "replaceable", "replaceable since", "replicas"])
def test_other_anonymous_volumes_tie_no_task_to_its_host(swarm, why):
    replaceable = ON_WORKERS | {"labels": {"shoal.replaceable": "/data"}}
    settings = {"replaceable": replaceable, "replicas": ON_WORKERS | {"replicas": 2}}.get(why, ON_WORKERS)
    deploy(swarm, app=redis(1, settings))
    host, volume = mounts(swarm)[1]
    host.volumes.rows[volume] = [] if why == "empty" else list(ROWS)
    swarm.pass_seconds(10)
    count = len(swarm.places("shop_app"))
    host.power_off()
    if why == "replaceable since":
        swarm.pass_seconds(60)
        deploy(swarm, app=redis(1, replaceable))
    swarm.until(lambda: len(swarm.places("shop_app")) == count)
    assert not failures(swarm)


@pytest.mark.parametrize("is_saved_late", [False, True])
@pytest.mark.parametrize("other_volumes", [[], ["data:/more"]])
def test_a_drain_takes_the_files_along(swarm, monkeypatch, is_saved_late, other_volumes):
    deploy(swarm, app=redis(1, volumes=other_volumes))
    host = save_when_stopped(swarm, monkeypatch) if is_saved_late else write(swarm)[0]
    swarm.shoal(f"node drain --wait {host.name}")
    swarm.until(lambda: set(swarm.places("shop_app")) - {host})
    assert rows(swarm) == ROWS
    swarm.shoal("service update --force shop_app")
    assert (rows(swarm), failures(swarm)) == (ROWS, [])


@pytest.mark.parametrize("cause", ["update", "naming", "reboot", "stop", "removal"])
def test_what_a_task_saves_when_it_stops_is_kept(swarm, monkeypatch, cause):
    deploy(swarm, app=redis(1))
    host = save_when_stopped(swarm, monkeypatch)
    if cause == "update":
        deploy(swarm, app=redis(2))
    elif cause == "naming":
        deploy(swarm, app=redis(1, volumes=["data:/data"]))
    elif cause == "reboot":
        host.shut_down()
        swarm.pass_seconds(120)
        swarm.switch_on(host)
    elif cause == "stop":
        swarm.shoal("stop shop_app")
        swarm.shoal("start shop_app")
    else:
        swarm.shoal("stack rm shop")
        swarm.pass_seconds(10)
        deploy(swarm, app=redis(1))
    assert (rows(swarm), failures(swarm)) == (ROWS, [])


def test_the_files_outlive_their_stack_unless_its_volumes_are_removed(swarm, monkeypatch):
    deploy(swarm, app=redis(1))
    _, volume = write(swarm)
    swarm.shoal("stack rm shop")
    swarm.pass_seconds(60)
    deploy(swarm, app=redis(2))
    assert rows(swarm) == ROWS
    for _ in ("kept", "saved at the last moment"):
        swarm.shoal("stack rm --volumes --force shop")
        swarm.pass_seconds(60)
        assert volume not in all_volumes(swarm)
        deploy(swarm, app=redis(3))
        assert not rows(swarm)
        save_when_stopped(swarm, monkeypatch)


def test_the_volume_is_backed_up_and_restored(swarm):
    swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
    deploy(swarm, app=redis(1, ON_WORKERS | {"labels": {"shoal.backup.repository": "backups"}}))
    host, volume = write(swarm)
    swarm.shoal(f"volume backup {volume}")
    host.volumes.rows[volume].append(4)
    swarm.shoal(f"volume restore {volume}")
    assert rows(swarm) == ROWS


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_naming_the_volume_keeps_its_files_also_through_a_rollback(swarm, order):
    settings = ON_WORKERS | {"update_config": {"order": order}}
    deploy(swarm, app=app(1, settings))
    host, volume = write(swarm)
    deploy(swarm, app=app(2, settings, ["data:/data"]))
    assert (rows(swarm), mounts(swarm)[1]) == (ROWS, (host, "shop_data"))
    assert volume not in all_volumes(swarm)
    assert "Nothing has changed" in deploy(swarm, app=app(2, settings, ["data:/data"]))
    swarm.shoal("rollback --accept-losses")
    assert (rows(swarm), releases_of(swarm, "app"), failures(swarm)) == (ROWS, [1], [])


@pytest.mark.parametrize("mount", ["data:/data", "data:/data:ro"])
def test_naming_the_volume_lets_another_service_share_the_files(swarm, mount):
    deploy(swarm, app=app(1))
    write(swarm)
    deploy(swarm, another=app(1, {}, [mount]), app=app(2, ON_WORKERS, ["data:/data"]))
    assert rows(swarm) == rows(swarm, "shop_another") == ROWS


@pytest.mark.parametrize("volumes", [[], ["/srv/data:/data"], ["data:/data"]])
def test_other_storage_at_that_path_is_a_loss(swarm, volumes):
    other = app(1, {}, ["data:/data"])
    deploy(swarm, app=app(1), other=other)
    write(swarm)
    plan = deploy(swarm, "--dry-run", fails=None, app=app(2, ON_WORKERS, volumes), other=other)
    assert "would lose the data of shop_app" in plan
    assert rows(swarm) == ROWS


def test_further_replicas_get_their_own_volumes_and_the_first_keeps_its_files(swarm):
    deploy(swarm, app=app(1))
    kept = write(swarm)
    for release in (1, 2):
        deploy(swarm, app=app(release, ON_WORKERS | {"replicas": 3}))
        assert len({volume for _, volume in mounts(swarm).values()}) == 3
        assert mounts(swarm)[1] == kept
    deploy(swarm, app=app(3))
    assert rows(swarm) == ROWS


def test_a_service_keeps_its_files_once_it_is_down_to_one_replica(swarm):
    deploy(swarm, app=app(1, ON_WORKERS | {"replicas": 3}))
    swarm.shoal("service scale shop_app=1")
    swarm.pass_seconds(10)
    host, _ = write(swarm)
    swarm.shoal(f"node drain --wait {host.name}")
    assert rows(swarm) == ROWS


def test_files_that_were_written_out_of_reach_stay_and_are_reported(swarm):
    deploy(swarm, app=app(1))
    ((host, volume),) = mounts(swarm).values()
    swarm.cut_off(host)
    host.volumes.rows[volume] = list(ROWS)
    swarm.until(lambda: set(swarm.places("shop_app")) - {host})
    swarm.pass_seconds(10)
    swarm.heal()
    assert volume in swarm.until(lambda: failures(swarm))[0]


def test_a_global_service_keeps_its_files_on_each_node(swarm):
    deploy(swarm, app=app(1, {"mode": "global"}))
    before = set(all_volumes(swarm))
    deploy(swarm, app=app(2, {"mode": "global"}))
    assert set(all_volumes(swarm)) == before


def test_a_database_gets_no_empty_replica_and_no_empty_successor(swarm):
    deploy(swarm, app=redis(1))
    write(swarm)
    assert "empty ones" in swarm.shoal("service scale shop_app=2", fails=True)
    assert "first give that path a named volume" in deploy(swarm, "--prune", queue=redis(1), fails=True)
    assert rows(swarm) == ROWS


def test_a_mount_never_hides_another(swarm):
    mounts = "--mount src=a,dst=/data --mount src=b,dst=/data/"
    assert "duplicate mount point: /data" in swarm.shoal(f"service create -d --name app {mounts} busybox", fails=True)
