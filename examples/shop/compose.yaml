name: shop

services:
  proxy:
    image: nginx:1.28
    ports: ["0.0.0.0:8080:80"]
    networks: [front]
    configs:
      - {source: proxy, target: /etc/nginx/conf.d/default.conf}
    depends_on:
      app: {condition: service_healthy}
    healthcheck:
      test: [CMD, curl, --fail, --silent, "http://127.0.0.1/ping"]
      interval: 10s
      start_period: 30s
      start_interval: 1s
    deploy:
      replicas: 2
      update_config: {order: start-first, failure_action: rollback}

  app:
    image: python:3.13
    command: [python3, /app/app.py]
    user: nobody
    init: true
    networks: [front, back]
    environment:
      PGHOST: db
      PGUSER: postgres
    secrets: [db_password]
    configs:
      - {source: app, target: /app/app.py}
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck:
      test: [CMD, curl, --fail, --silent, "http://127.0.0.1:8000/release"]
      interval: 10s
      start_period: 30s
      start_interval: 1s
    deploy:
      replicas: 3
      labels:
        shoal.https: ${SHOP_NAME:-shop.localhost}
        shoal.https.port: "8000"
      update_config: {order: start-first, failure_action: rollback}
      rollback_config: {order: start-first}

  migrate:
    image: postgres:17
    entrypoint: [sh, /migrate.sh]
    networks: [back]
    environment:
      PGHOST: db
      PGUSER: postgres
    secrets: [db_password]
    configs:
      - {source: migrate, target: /migrate.sh}
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure}

  db:
    image: postgres:17
    entrypoint: [sh, /start-db.sh]
    networks: [back]
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    configs:
      - {source: start_db, target: /start-db.sh}
    volumes: ["data:/var/lib/postgresql/data"]
    stop_grace_period: 1m
    healthcheck:
      # over TCP: while the image sets up a new database, a temporary server answers on the socket
      test: [CMD, pg_isready, --quiet, --host, 127.0.0.1, --username, postgres]
      interval: 10s
      start_period: 5m
      start_interval: 1s

networks:
  front:
  back: {internal: true}

volumes:
  data:

configs:
  proxy: {file: ./proxy.conf}
  app: {file: ./app.py}
  migrate: {file: ./migrate.sh}
  start_db: {file: ./start-db.sh}

secrets:
  db_password: {file: ./db_password}
