"""The table of database servers. To teach Shoal another one, add its row."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple


class Layout(NamedTuple):
    """The entries by which a directory is a server's, as patterns of a shell. A slash marks a directory.

    No visitor can upload files that pass for these, since each layout needs a directory. `name`: of the directory
    itself, where that is fixed.
    """

    entries: tuple[str, ...]
    name: str = ""


class Server(NamedTuple):
    """One kind of database server.

    Attributes:
        images: a pattern for the end of its images' repositories, of whole names: `mongo-express` is only a client.
        port: its usual one; 0 if other programs use that number too.
        has_only_private_ports: none is meant for the public, whatever its number.
        keeps_data: false for a cache or a proxy, which only counts for its port.
        layouts: how a node recognizes its directory.
        marks: names that are enough for Shoal to leave a directory alone.
        dump_beginning: a pattern for the first bytes of the one file in which it saves.
        directory: a pattern for where its images have their files, unless `directory_variable` is set.
        version_file: in its directory, states the major version that has written the files.
        version_in_tag: a pattern for the major version that an image opens.
        upgrades_files: its image also opens the files of an earlier version.
        passwords: the variables that its image only reads for an empty volume, each with the command that changes
            that password. `{NAME}` stands for the value of another variable, and `NEW` for the password.
        accounts: the further variables that it only reads then, such as the names of a user and a database.
        defaults: of these variables.
        memory_servers: the names of its processes, if it keeps writes in memory until it is told to save.
        undeclared_volume: where it saves, although its image declares no volume.
        host_directory: a pattern for the directory that it names after its host, unless `host_variable` is set.
    """

    name: str
    images: str = ""
    port: int = 0
    has_only_private_ports: bool = False
    keeps_data: bool = True
    layouts: tuple[Layout, ...] = ()
    marks: tuple[str, ...] = ()
    dump_beginning: bytes = b""
    directory: str = ""
    directory_variable: str = ""
    version_file: str = ""
    version_in_tag: str = ""
    upgrades_files: bool = False
    passwords: Mapping[str, str] = {}
    accounts: tuple[str, ...] = ()
    defaults: Mapping[str, str] = {}
    memory_servers: tuple[str, ...] = ()
    undeclared_volume: str = ""
    host_directory: str = ""
    host_variable: str = ""


_POSTGRES = Server(
    "PostgreSQL", r"postgres(ql)?(-repmgr)?|postgis", 5432, has_only_private_ports=True,
    layouts=(Layout(("PG_VERSION", "base/", "global/")),), marks=("PG_VERSION",),
    directory=r"/var/lib/postgresql/(data|\d+/docker)|(/bitnami/postgresql|/home/postgres/pgdata)/data",
    directory_variable="PGDATA",
    # before version 10, a major version had two numbers; a larger one than 39 is the number of somebody's build
    version_file="PG_VERSION", version_in_tag=r"^(9\.\d|[1-3]\d)\b",
    passwords={"POSTGRES_PASSWORD": "psql -U {POSTGRES_USER} -d postgres -c '\\password'"},
    accounts=("POSTGRES_USER", "POSTGRES_DB"), defaults={"POSTGRES_USER": "postgres"},
)  # fmt: skip
_ALTER_ROOT = "-uroot -p -e \"ALTER USER root@'%' IDENTIFIED BY 'NEW', root@localhost IDENTIFIED BY 'NEW'\""
_ALTER_MYSQL_USER = "-u{MYSQL_USER} -p -e \"ALTER USER CURRENT_USER() IDENTIFIED BY 'NEW'\""
_REDIS = Server(
    "Redis", "redis", 6379, has_only_private_ports=True,
    layouts=(Layout(("*.manifest", "*.aof"), name="appendonlydir"),), marks=("appendonlydir",),
    dump_beginning=rb"REDIS\d{4}", memory_servers=("redis-server",), undeclared_volume="/data",
)  # fmt: skip

SERVERS = (
    _POSTGRES,
    _POSTGRES._replace(images=r"pgvector|pgvecto-rs|timescaledb(-ha)?", version_in_tag=r"\bpg([1-3]\d)\b"),
    _POSTGRES._replace(images="pgautoupgrade", upgrades_files=True),
    Server(
        "MySQL", r"mysql(-server|-galera)?|percona(-server|-xtradb-cluster)?", 3306, has_only_private_ports=True,
        layouts=(Layout(("ibdata1", "mysql/")),), marks=("ibdata1",),
        passwords={"MYSQL_ROOT_PASSWORD": f"mysql {_ALTER_ROOT}", "MYSQL_PASSWORD": f"mysql {_ALTER_MYSQL_USER}"},
        accounts=("MYSQL_USER", "MYSQL_DATABASE"),
    ),
    Server(
        "MariaDB", r"mariadb(-server|-galera)?", 3306, has_only_private_ports=True, upgrades_files=True,
        layouts=(Layout(("aria_log_control", "mysql/")),), marks=("aria_log_control",),
        accounts=("MARIADB_USER", "MARIADB_DATABASE", "MYSQL_USER", "MYSQL_DATABASE"),
        passwords={
            "MARIADB_ROOT_PASSWORD": f"mariadb {_ALTER_ROOT}",
            "MYSQL_ROOT_PASSWORD": f"mariadb {_ALTER_ROOT}",
            "MARIADB_PASSWORD": "mariadb -u{MARIADB_USER} -p -e \"SET PASSWORD = PASSWORD('NEW')\"",
            "MYSQL_PASSWORD": "mariadb -u{MYSQL_USER} -p -e \"SET PASSWORD = PASSWORD('NEW')\"",
        },
    ),
    Server(
        "MongoDB", r"mongo(db)?(-community-server)?|percona-server-mongodb", 27017, has_only_private_ports=True,
        layouts=(Layout(("WiredTiger", "journal/")),), marks=("WiredTiger",),
        accounts=("MONGO_INITDB_ROOT_USERNAME",),
        passwords={
            "MONGO_INITDB_ROOT_PASSWORD": "mongosh -u {MONGO_INITDB_ROOT_USERNAME} admin "
            "--eval \"db.changeUserPassword('{MONGO_INITDB_ROOT_USERNAME}', passwordPrompt())\"",
        },
    ),
    _REDIS,
    _REDIS._replace(images=r"redis-stack(-server)?"),
    _REDIS._replace(name="Valkey", images="valkey", dump_beginning=rb"VALKEY\d{3}", memory_servers=("valkey-server",)),
    _REDIS._replace(name="KeyDB", images="keydb", memory_servers=("keydb-server",)),
    Server(
        "RabbitMQ", "rabbitmq", 5672, layouts=(Layout(("*@*/", "*@*-*"), name="mnesia"),), marks=("mnesia",),
        passwords={"RABBITMQ_DEFAULT_PASS": "rabbitmqctl change_password {RABBITMQ_DEFAULT_USER}"},
        accounts=("RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_VHOST"), defaults={"RABBITMQ_DEFAULT_USER": "guest"},
        host_directory="/var/lib/rabbitmq/mnesia/rabbit@*", host_variable="RABBITMQ_NODENAME",
    ),
    Server(
        "SQL Server", r"mssql/(rhel/)?server|azure-sql-edge", 1433, has_only_private_ports=True,
        layouts=(Layout((".system/", "data/", "secrets/")),), marks=("master.mdf",),
        passwords=dict.fromkeys(
            ("MSSQL_SA_PASSWORD", "SA_PASSWORD"),
            "/opt/mssql-tools18/bin/sqlcmd -C -U sa -Q \"ALTER LOGIN sa WITH PASSWORD = 'NEW'\"",
        ),
    ),
    Server(
        "ClickHouse", r"clickhouse(-server)?", has_only_private_ports=True,
        layouts=(Layout(("uuid", "metadata/", "store/")),), marks=("preprocessed_configs",),
    ),
    Server(
        "Elasticsearch", "elasticsearch|opensearch", 9200,
        layouts=(Layout(("node.lock", "_state/")),), marks=("node.lock",),
    ),
    Server("InfluxDB", "influxdb", layouts=(Layout(("influxd.bolt", "engine/")),), marks=("influxd.bolt",)),
    Server("CouchDB", "couchdb", 5984),
    Server("Cassandra", "cassandra", 9042),
    Server("Neo4j", "neo4j", 7687),
    Server("CockroachDB", "cockroach", 26257),
    Server("etcd", "etcd", 2379),
    Server("Oracle", port=1521),
    Server("PgBouncer", port=6432, keeps_data=False),
    Server("Memcached", "memcached", 11211, has_only_private_ports=True, keeps_data=False),
)  # fmt: skip


@lru_cache(maxsize=256)
def server_of_image(image: str) -> Server | None:
    repository = without_tag(image)
    return next((each for each in SERVERS if each.images and re.fullmatch(rf"(.*/)?({each.images})", repository)), None)


def may_be_database(image: str) -> bool:
    """Also for `my-postgres`. It is for guesses that only make a service wait."""
    return any(each.images and each.keeps_data and re.search(each.images, image) for each in SERVERS)


def server_at_port(port: int) -> Server | None:
    return next((each for each in SERVERS if each.port and each.port == port), None)


def without_tag(image: str) -> str:
    """Return an image without its tag and digest."""
    return re.sub(r":[^/]*$", "", image.partition("@")[0])


def major_version_of(image: str) -> str:
    """Return the version of the files that an image opens; empty unless its tag says so."""
    server = server_of_image(image)
    tag = image.partition("@")[0].removeprefix(without_tag(image)).removeprefix(":")
    found = re.search(server.version_in_tag, tag) if server is not None and server.version_in_tag else None
    return found[1] if found else ""


def cannot_open(image: str, files_version: str) -> bool:
    """Whether the table knows that. It doesn't if the image's tag names no version, as with `latest`."""
    server, version = server_of_image(image), major_version_of(image)
    if server is None or not version or not files_version.replace(".", "", 1).isdecimal():
        return False
    return float(version) < float(files_version) if server.upgrades_files else version != files_version
