# Copies of the files, which in practice only the operator starts.
services:
  db:
    deploy:
      labels:
        shoal.backup.schedule: "@every 24h"
