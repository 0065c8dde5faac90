# Adds a PostgreSQL that survives the loss of any one of three hosts. compose.replicated.yaml makes the shop use it.
services:
  etcd:
    image: shop-cluster:17
    entrypoint: [sh, /start-etcd.sh]
    hostname: "etcd-{{.Task.Slot}}"
    networks: [election]
    configs: [{source: start_etcd, target: /start-etcd.sh}]
    # at the image's VOLUME, which would otherwise be an anonymous one
    volumes: ["etcd:/var/lib/postgresql/data"]
    deploy:
      replicas: 3
      labels:
        shoal.quorum: "true"
        shoal.quorum.replace-after: 30m
        # it runs every second, and curl takes much longer to start
        shoal.ready: busybox wget -qO- http://127.0.0.1:2379/health
        shoal.drain: 0s
        # Patroni writes all of it again
        shoal.backup.skip: /var/lib/postgresql/data

  postgres:
    image: shop-cluster:17
    build: ./cluster
    entrypoint: [sh, /start-patroni.sh]
    init: true
    hostname: "postgres-{{.Task.Slot}}"
    networks: [election, back]
    secrets: [db_password, replication_password]
    configs: [{source: start_patroni, target: /start-patroni.sh}, {source: dump_all, target: /dump-all.sh}]
    volumes: ["postgres:/var/lib/postgresql/data"]
    stop_grace_period: 1m
    depends_on:
      etcd: {condition: service_healthy}
    deploy:
      replicas: 3
      labels:
        shoal.quorum: "true"
        shoal.quorum.replace-after: 30m
        shoal.ready: busybox wget -qO- http://127.0.0.1:8008/readiness
        shoal.primary: busybox wget -qO- http://127.0.0.1:8008/primary
        # replication never falls idle, and no successor is elected before the primary has stopped
        shoal.drain: 0s
        shoal.backup.repository: backups
        shoal.backup.schedule: "0 3 * * *"
        shoal.backup.command: sh /dump-all.sh
        shoal.backup.load: until pg_isready -qh 127.0.0.1; do sleep 1; done; psql -q -U postgres -v ON_ERROR_STOP=1
        # fails on an empty table; for a database of your own, add -d NAME
        shoal.backup.check: psql -U postgres -Atc 'select 1 from orders limit 1' | grep 1

networks:
  # only these two services reach etcd, which has no passwords
  election: {internal: true}

volumes:
  etcd: {name: "{{.Service.Name}}-{{.Task.Slot}}"}
  postgres: {name: "{{.Service.Name}}-{{.Task.Slot}}"}

configs:
  start_etcd: {file: ./cluster/start-etcd.sh}
  start_patroni: {file: ./cluster/start-patroni.sh}
  dump_all: {file: ./cluster/dump-all.sh}

secrets:
  replication_password: {file: ./replication_password}
