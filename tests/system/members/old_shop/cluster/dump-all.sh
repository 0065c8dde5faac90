# Prints all roles and databases as SQL. Unlike the output of pg_dumpall, psql can load it into a running cluster, in
# which Patroni's roles and the database postgres are in use and can't be dropped.
set -eu
export PGUSER=postgres

# A role may exist already. Those of Patroni keep their passwords, which must match the secrets.
globals=$(pg_dumpall --globals-only)
printf '%s\n' "$globals" | sed -E '
  /^ALTER ROLE (postgres|replicator|rewinder) WITH /d
  s/^CREATE ROLE .*;$/DO $role$ BEGIN & EXCEPTION WHEN duplicate_object THEN END $role$;/'

echo 'BEGIN;'
pg_dump --clean --if-exists postgres
# only --create prints the settings and privileges of a database itself
schema=$(pg_dump --create --schema-only postgres)
printf '%s\n' "$schema" | sed -nE '/^(ALTER|GRANT|REVOKE) (.* )?DATABASE postgres .*;$/p'
echo 'COMMIT;'

others=$(psql -XAtc "select datname from pg_database where datallowconn and datname not in ('postgres', 'template1')")
printf '%s\n' "$others" | while IFS= read -r name; do
  [ -z "$name" ] || PGDATABASE=$name pg_dump --create --clean --if-exists
done
