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


def repository_of(spec: ServiceSpec) -> str:
    """Return a service's image without its tag and digest."""
    container = spec.task_template.container_spec
    without_digest = (container.image if container else "").partition("@")[0]
    return re.sub(r":[^/]*$", "", without_digest)


def image_name_of(spec: ServiceSpec) -> str:
    """Like `repository_of`, and without the registry and the owner."""
    return repository_of(spec).rpartition("/")[2]


def is_database_server(spec: ServiceSpec) -> bool:
    return _SERVERS.fullmatch(image_name_of(spec)) is not None
