"""What the table of database servers says about images and files."""

import asyncio
from types import SimpleNamespace

import pytest

from shoal.agent.volumes.host_names import host_name_of_data
from shoal.core.databases.files import is_database_file
from shoal.core.databases.redis import keeps_writes_in_memory
from shoal.core.databases.servers import cannot_open, server_of_image
from shoal.engine.volumes.sightings import find_databases
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import ContainerSpec, Mount
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec, TaskSpec
from shoal.model.volumes.kinds import Sighting


def spec_of(image, **fields):
    return ServiceSpec(task_template=TaskSpec(container_spec=ContainerSpec(image=image, **fields)))


def put(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).mkdir() if name.endswith("/") else (root / name).write_text("15\n")


@pytest.mark.parametrize(
    ("image", "name"),
    [
        ("postgres:17@sha256:00", "PostgreSQL"),
        ("registry.example:5000/team/mariadb", "MariaDB"),
        ("eqalpha/keydb", "KeyDB"),
        ("redis/redis-stack-server:7.4.0-v1", "Redis"),
        ("clickhouse/clickhouse-server:25", "ClickHouse"),
        ("mcr.microsoft.com/mssql/server:2022-latest", "SQL Server"),
        ("vaultwarden/server", None),
        ("mongo-express", None),
        ("prodrigestivill/postgres-backup-local", None),
    ],
)
def test_images(image, name):
    assert getattr(server_of_image(image), "name", None) == name


@pytest.mark.parametrize(
    ("image", "is_refused"),
    [
        ("postgres:17", True),
        ("postgres:14.2-alpine", True),
        ("pgvector/pgvector:0.8.0-pg17", True),
        ("pgautoupgrade/pgautoupgrade:14-bookworm", True),
        ("postgres:15.4", False),
        ("timescale/timescaledb:2.17.2-pg15", False),
        ("pgautoupgrade/pgautoupgrade:17-bookworm", False),
        ("postgres", False),
        ("team/postgres:2027.1", False),
        ("mariadb:12", False),
    ],
)
def test_the_files_of_version_15(image, is_refused):
    assert cannot_open(image, "15") is is_refused


@pytest.mark.parametrize(
    ("names", "is_server"),
    [
        (["appendonlydir/appendonly.aof.manifest", "appendonlydir/appendonly.aof.1.incr.aof"], True),
        (["mnesia/rabbit@a1/", "mnesia/rabbit@a1-feature_flags"], True),
        (["uuid", "metadata/", "store/"], True),
        ([".system/", "data/master.mdf", "secrets/"], True),
        (["ann/mnesia/notes.txt", "bob/appendonlydir/"], False),
    ],
)
def test_a_folders_name_alone_makes_no_database(tmp_path, names, is_server):
    put(tmp_path, *names)
    assert bool(find_databases(tmp_path, (), Sighting(), is_thorough=False).server_directory) is is_server


def test_a_node_reads_the_version_of_the_files(tmp_path):
    put(tmp_path, "pgdata/PG_VERSION", "pgdata/base/", "pgdata/global/")
    assert find_databases(tmp_path, (), Sighting(), is_thorough=False).server_version == "15"


def test_valkeys_dump_is_a_database():
    assert is_database_file("dump.rdb", b"VALKEY080")


@pytest.mark.parametrize(
    ("spec", "is_at_risk"),
    [
        (spec_of("redis/redis-stack-server"), True),
        (spec_of("eqalpha/keydb"), True),
        (spec_of("own", args=("sh", "-c", "exec /usr/bin/redis-server")), True),
        (spec_of("redis/redis-stack-server", env=("REDIS_ARGS=--appendonly yes",)), False),
        (spec_of("shop", env=("REDIS_URL=redis://redis-server:6379",)), False),
    ],
)
def test_servers_that_keep_writes_in_memory(spec, is_at_risk):
    assert keeps_writes_in_memory(spec) is is_at_risk


@pytest.mark.parametrize(
    ("hostname", "stated", "expected"), [("new", "", "old-host"), ("old-host", "", ""), ("queue", "queue", "")]
)
def test_rabbitmq_gets_the_host_name_of_its_data(tmp_path, hostname, stated, expected):
    put(tmp_path, *(f"mnesia/rabbit@old-host{each}" for each in ("/", "-plugins-expand/", "-feature_flags", ".pid")))
    engine = SimpleNamespace(volumes=SimpleNamespace(local=tuple))
    mounts = (Mount(type="bind", source=str(tmp_path), target="/var/lib/rabbitmq"),)
    config = ContainerConfig(name="queue", image="rabbitmq:4", hostname=hostname, mounts=mounts)
    task = Task(id="", service_id="", spec_version=1, follows_compose=True)
    assert asyncio.run(host_name_of_data(engine, task, spec_of("rabbitmq:4", hostname=stated), config)) == expected
