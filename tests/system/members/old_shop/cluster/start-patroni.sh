set -eu
name=$(uname -n)
# below the mount point, since Patroni renames this directory when it has to start over
export PGDATA=/var/lib/postgresql/data/member
install -d -o postgres -g postgres -m 700 "${PGDATA%/*}" /run/postgresql

# The rehearsal of a restore has no network, and so no etcd.
if ! grep -q eth0 /proc/net/dev; then
  POSTGRES_PASSWORD_FILE=/run/secrets/db_password exec docker-entrypoint.sh postgres
fi

cat >/run/patroni.yaml <<END
scope: shop
name: $name
etcd3: {hosts: [etcd-1:2379, etcd-2:2379, etcd-3:2379]}
restapi: {listen: "0.0.0.0:8008", connect_address: "$name:8008"}
watchdog: {mode: "off"}
postgresql:
  listen: 0.0.0.0:5432
  connect_address: $name:5432
  data_dir: $PGDATA
  pgpass: /run/postgresql/pgpass
  use_unix_socket: true
  basebackup: {checkpoint: fast}
  pg_hba: [local all all trust, host all all all scram-sha-256, host replication replicator all scram-sha-256]
bootstrap:
  initdb: [data-checksums, {encoding: UTF8}]
  # Only read at the first start: change these with "patronictl edit-config" later.
  dcs:
    # the shortest lock that Patroni allows
    ttl: 20
    loop_wait: 1
    retry_timeout: 7
    # a row is only acknowledged once a second host has it
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
      remove_data_directory_on_rewind_failure: true
      parameters:
        jit: "off"
        # or a standby would cancel its dump
        hot_standby_feedback: "on"
        wal_sender_timeout: 5s
        wal_receiver_timeout: 5s
        wal_retrieve_retry_interval: 500ms
END

export PATRONI_SUPERUSER_USERNAME=postgres PATRONI_SUPERUSER_PASSWORD="$(cat /run/secrets/db_password)"
export PATRONI_REPLICATION_USERNAME=replicator PATRONI_REPLICATION_PASSWORD="$(cat /run/secrets/replication_password)"
export PATRONI_REWIND_USERNAME=rewinder PATRONI_REWIND_PASSWORD="$PATRONI_REPLICATION_PASSWORD"
export PATRONI_RESTAPI_USERNAME=patroni PATRONI_RESTAPI_PASSWORD="$PATRONI_REPLICATION_PASSWORD"
exec gosu postgres python3 -m patroni /run/patroni.yaml
