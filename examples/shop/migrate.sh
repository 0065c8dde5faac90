# Runs with every deployment, so every statement must be safe to repeat.
set -eu
PGPASSWORD=$(cat /run/secrets/db_password)
export PGPASSWORD

exec psql --set ON_ERROR_STOP=1 --single-transaction --file - <<'SQL'
CREATE TABLE IF NOT EXISTS orders (number bigint PRIMARY KEY, placed_at timestamptz NOT NULL DEFAULT now());
SQL
