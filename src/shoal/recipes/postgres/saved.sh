# The command of shoal.backup.external. primary.py writes the files.
cat /run/postgresql/saved-until 2>/dev/null
! cat /run/postgresql/failure >&2 2>/dev/null
