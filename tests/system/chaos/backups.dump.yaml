# Scheduled dumps: the witness couldn't know when a scheduled copy of the files would stop the database.
services:
  db:
    deploy:
      labels:
        shoal.backup.schedule: "@every 3m"
        shoal.backup.command: pg_dumpall -U postgres
        shoal.backup.load: sed '/^CREATE ROLE postgres;/d' | psql -U postgres -v ON_ERROR_STOP=1
