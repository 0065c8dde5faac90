# Add this file to the deployment once the secret `backups` exists.
services:
  db:
    deploy:
      labels:
        shoal.backup.repository: backups
        shoal.backup.schedule: "0 3 * * *"
