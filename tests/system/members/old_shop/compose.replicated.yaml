# Replaces the single database by the one in compose.cluster.yaml.
services:
  db: !reset null
  app:
    environment: {PGHOST: postgres}
    deploy:
      # after a host has returned, so that no single one has all tasks
      labels: {shoal.rebalance: auto}
  proxy:
    deploy:
      labels: {shoal.rebalance: auto}
  migrate:
    environment: {PGHOST: postgres}
    depends_on: !override
      postgres: {condition: service_healthy}
