# The image uses the secret only when it creates the database; afterwards the password is part of the data.
# So set it before every start, in single-user mode, which needs no password and accepts no connections.
set -eu

if [ -s "$PGDATA/PG_VERSION" ]; then
  password=$(sed "s/'/''/g" "$POSTGRES_PASSWORD_FILE")
  printf "ALTER ROLE postgres PASSWORD '%s'\n" "$password" |
    gosu postgres postgres --single -c exit_on_error=on -c log_min_error_statement=panic postgres >/dev/null
fi

exec docker-entrypoint.sh postgres
