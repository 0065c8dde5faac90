"""What `--dry-run` says of the commands that are no deployment. Each asks the functions that would really decide."""
