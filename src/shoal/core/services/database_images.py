"""Recognizes the images of database servers by their names. Pure."""

from __future__ import annotations

import re

from shoal.model.specs import ServiceSpec

# whole names, since `postgres-backup-local` and `mongo-express` are only clients
_SERVERS = re.compile(
    r"postgres(ql)?(-repmgr)?|postgis|pgvector|pgvecto-rs|pgautoupgrade|timescaledb(-ha)?|(mysql|mariadb)(-server|-galera)?"
    r"|percona(-server(-mongodb)?|-xtradb-cluster)?|mongo(db)?(-community-server)?|redis(-stack(-server)?)?|valkey|keydb"
    r"|rabbitmq|elasticsearch|opensearch|clickhouse(-server)?|couchdb|influxdb|cassandra|neo4j|cockroach|etcd"
)
# before version 10, a major version had two numbers
_POSTGRES_TAG = re.compile(r":(?P<major>9\.\d+|[1-9]\d+)(\.\d+)*(?P<variant>-.*)?")


def repository_of(spec: ServiceSpec) -> str:
    """Return a service's image without its tag and digest."""
    container = spec.task_template.container_spec
    return _repository_of_image(container.image if container else "")


def _repository_of_image(image: str) -> str:
    return re.sub(r":[^/]*$", "", image.partition("@")[0])


def image_name_of(spec: ServiceSpec) -> str:
    """Like `repository_of`, and without the registry and the owner."""
    return repository_of(spec).rpartition("/")[2]


def is_database_server(spec: ServiceSpec) -> bool:
    return is_server_image(repository_of(spec))


def is_server_image(image: str) -> bool:
    return _SERVERS.fullmatch(_repository_of_image(image).rpartition("/")[2]) is not None


def has_same_data_format(one: ServiceSpec, other: ServiceSpec) -> bool:
    """PostgreSQL promises that within a major version. Another variant, such as `-alpine`, may sort texts otherwise."""
    series = _postgres_series(one)
    return series is not None and series == _postgres_series(other)


def _postgres_series(spec: ServiceSpec) -> tuple[str, ...] | None:
    container = spec.task_template.container_spec
    without_digest = (container.image if container else "").partition("@")[0]
    version = _POSTGRES_TAG.fullmatch(without_digest.removeprefix(repository_of(spec)))
    if version is None or image_name_of(spec) not in ("postgres", "postgresql", "postgis"):
        return None
    return repository_of(spec), version["major"], version["variant"] or ""
