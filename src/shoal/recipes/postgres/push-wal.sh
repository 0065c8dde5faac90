# push-wal.sh COMMAND...: PostgreSQL's archive_command, which runs in the data directory.
# A server doesn't stop, and Patroni doesn't rewind one, before it has tried to archive each segment several times.
# That takes minutes while the archive is away, so only a server that serves may wait for the archive. The segments
# stay for the next start, or the next primary archives its copies of them.
failed=${PGHOST:-/run/postgresql}/push-failed
grace_seconds=8
differs_from_archive=45
for segment; do :; done
is_serving() { grep -qs '^ready' postmaster.pid; }
is_of_former_timeline() {
  present=$(basename "$(printf '%s\n' pg_wal/*.history | tail -n 1)" .history)
  [ -e "pg_wal/$present.history" ] && [ $((0x$(basename "$segment" | cut -c 1-8))) -lt $((0x$present)) ]
}

if [ -e "$failed" ] && ! is_serving; then
  echo "the archive is away, and the server doesn't wait for it" >&2
  exit 1
fi
"$@" &
push=$!
{ while is_serving; do sleep 1; done; sleep $grace_seconds; kill -KILL $push; } >/dev/null 2>&1 &
watcher=$!
trap 'kill $watcher 2>/dev/null' EXIT
wait $push
code=$?
# A former primary keeps what it wrote after a failover. That is no part of the data, and would block all later WAL.
if [ $code = $differs_from_archive ] && is_of_former_timeline; then
  echo "the archive keeps its own copy of $segment, which is of a former timeline" >&2
elif [ $code != 0 ]; then
  touch "$failed"
  exit 1
fi
rm -f "$failed"
