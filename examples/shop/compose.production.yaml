# Replaces the plain PostgreSQL by one with a continuous archive and three members. It needs the secret `backups`.
services:
  db:
    provider:
      type: postgres
      options:
        version: 17
        members: 3
        password: db_password
        archive: backups
    entrypoint: !reset null
  app:
    deploy:
      # after a host has returned, so that no single one has all tasks
      labels: {shoal.rebalance: auto}
  proxy:
    deploy:
      labels: {shoal.rebalance: auto}

secrets:
  backups: {external: true}
