# The command of shoal.backup.external. primary.py writes the files.
cd /run/postgresql || exit
cat saved-until 2>/dev/null
! cat failure >&2 2>/dev/null || exit
cat risks /opt/recipe/built >&2 2>/dev/null || true
