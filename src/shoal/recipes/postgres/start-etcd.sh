set -eu
name=$(uname -n)
prefix=${name%-*}
data=/var/lib/postgresql/data/etcd
state=new
others=$(for slot in 1 2 3; do [ "$prefix-$slot" = "$name" ] || printf 'http://%s:2379,' "$prefix-$slot"; done)
cluster() { etcdctl --endpoints "${others%,}" --command-timeout 3s "$@"; }

# An empty member has forgotten its votes, so it must not return under its old id. The others have a majority, or Shoal
# wouldn't have started it, unless this is the first start of all.
if [ ! -d $data/member/wal ] && cluster get any-key >/dev/null 2>&1; then
  state=existing
  members=$(cluster member list)
  if old=$(echo "$members" | grep "//$name:2379"); then
    cluster member remove "${old%%,*}"
    members=
  fi
  echo "$members" | grep -q "//$name:2380" || cluster member add "$name" --peer-urls "http://$name:2380"
fi

# The default of ten heartbeats in a second would be most of what an idle database sends between hosts.
exec etcd --name "$name" --data-dir $data --log-level warn --auto-compaction-retention 1 \
  --heartbeat-interval 300 --election-timeout 1500 \
  --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$name:2379" \
  --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "http://$name:2380" \
  --initial-cluster "$prefix-1=http://$prefix-1:2380,$prefix-2=http://$prefix-2:2380,$prefix-3=http://$prefix-3:2380" \
  --initial-cluster-state $state
