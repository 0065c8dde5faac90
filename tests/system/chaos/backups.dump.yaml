# Scheduled dumps: the witness couldn't know when a scheduled copy of the files would stop the database.
services:
  db:
    deploy:
      labels:
        shoal.backup.schedule: "@every 3m"
        shoal.backup.command: pg_dump -U postgres
        shoal.backup.load: psql -U postgres -v ON_ERROR_STOP=1
