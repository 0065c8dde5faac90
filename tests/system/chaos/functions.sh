# What the lines of a drill can use. stage.py sets the variables.
set -o pipefail
FILES="-c compose.yaml -c compose.backup.yaml -c compose.drill.yaml -c backups.yaml -c changes.yaml"

# on NODE COMMAND...
on() { DOCKER_HOST=unix://$HOSTS/$1/run/shoal.sock "${@:2}"; }

# within SECONDS COMMAND...: repeats it until it succeeds
within() {
  local end=$((SECONDS + $1))
  until "${@:2}"; do [ $SECONDS -lt $end ] || return 1; sleep 0.3; done
}

# throughout SECONDS COMMAND...: repeats it, and fails as soon as it does
throughout() {
  local end=$((SECONDS + $1))
  while [ $SECONDS -lt $end ]; do "${@:2}" >/dev/null || return; sleep 0.2; done
}

# ask_port NUMBER_OF_NODE PORT
ask_port() { nsenter --net="$OUTSIDE" curl -fsS -m 10 --noproxy '*' "http://$NETWORK.$1:$2"; }

# running_tasks SERVICE: prints the node and id of each, and fails if there is none
running_tasks() { docker service ps "$1" --format '{{.Node}} {{.ID}} {{.CurrentState}}' | grep ' Running ' | cut -d' ' -f1,2; }

# await_status SECONDS PATTERN: `shoal status`, once it fails with these words or the time is up
await_status() {
  local end=$((SECONDS + $1)) said code
  until said=$(shoal status); code=$?; [[ $code != 0 && $said =~ $2 || $SECONDS -ge $end ]]; do sleep 3; done
  echo "$said"; return $code
}

no_task_hangs() { sleep 2; [[ $(shoal status) != *"prefers the other tasks"* ]]; }

# memory_kills NODE SERVICE: prints its containers, and how many of their processes the kernel has killed
memory_kills() {
  local id
  for id in $(on "$1" docker ps -q --no-trunc -f "name=$2"); do
    echo "$id $(grep -hsw oom_kill /sys/fs/cgroup/{memory/,}shoal-*/"$id"/memory.{oom_control,events})"
  done
}

# visit NAME PATH [OPTION...]: from where the witness is
visit() {
  nsenter --net="$OUTSIDE" curl -fsS -m 10 --noproxy '*' --cacert shoal-root.crt --resolve "$1:443:$NETWORK.1" "https://$1$2" "${@:3}"
}

# visit_forwarded SERVICE PORT PATH
visit_forwarded() (
  exec 3< <(exec shoal service forward "$1" "0:$2")
  trap "kill $!" EXIT
  read -r _ address _ <&3 && curl -fsS -m 10 --noproxy '*' "http://$address$3"
)

leader() { on m1 docker node ls --format '{{.Hostname}} {{.ManagerStatus}}' | awk '$2 == "Leader" {print $1}' | grep . || echo m1; }

# After a change that got no answer, only the managers can tell the key.
learn_keys() {
  local node
  for node in $MANAGERS; do on "$node" timeout 10 docker swarm unlock-key -q >>unlock-keys 2>/dev/null; done
  return 0
}

is_locked() { [[ $(on "$1" timeout 10 docker node inspect self 2>&1) = *"Swarm is encrypted"* ]]; }

# The manager may need a key from before it went down.
try_keys() {
  local key
  for key in $(tac unlock-keys | awk '!seen[$0]++'); do echo "$key" | on "$1" docker swarm unlock && return; done
  ! is_locked "$1"
}
unlock() { ! is_locked "$1" || try_keys "$1" || { learn_keys; try_keys "$1"; }; }

start() { shoal lab start "$1" && unlock "$1"; }
boot() { shoal lab reboot "$1" && unlock "$1"; }

# crash SERVICE: kills all its containers
crash() {
  local node
  for node in $(ls "$HOSTS"); do on "$node" docker ps -q --filter "name=$1" | on "$node" xargs -r docker kill; done
}

# Allocates most of the disk without writing it, and then takes whatever is or becomes free.
fill_disk() {
  local disk=$HOSTS/$1/data
  touch "$disk/filling" "$1.full"
  fallocate -l $(($(df -k --output=avail "$disk" | tail -1) - 4096))KiB "$disk/filling"
  while [ -e "$1.full" ]; do cat /dev/zero; sleep 0.05; done >>"$disk/filling" 2>/dev/null &
  filler=$!
}
free_disk() { rm "$1.full"; wait "$filler"; rm "$HOSTS/$1/data/filling"; }

# leak_memory NODE: leaves its containers 200 MB more than they need, and runs one whose workers want twice that
leak_memory() {
  local cgroup=shoal-$(cat "$HOSTS/$1/data/daemon-id") used
  used=$(cat /sys/fs/cgroup/{memory/,}"$cgroup/memory.stat" 2>/dev/null | awk '$1 ~ /^(total_rss|total_shmem|anon|shmem)$/ {sum += $2} END {print int(sum / 2^20)}')
  shoal lab memory "$1" $((used + 200))M || return
  on "$1" timeout 60 docker run --rm --pull never --network none busybox sh -c \
    'for _ in $(seq 40); do dd if=/dev/zero bs=10M count=1 iflag=fullblock | sleep 99 & sleep 0.1; done; sleep 1'
  shoal lab memory "$1" unlimited
}

# limit_files NODE BYTES
limit_files() { prlimit --fsize="$2": --pid "$("$PYTHON" -c "from shoal.lab.lab import Lab; print(Lab('$SHOAL_LAB').node('$1').pid)")"; }

# set_clock NODE SECONDS: writes in place, because the node's processes have the file mapped (clock.c)
set_clock() { "$PYTHON" -Sc "import os, struct; os.write(1, struct.pack('q', $2))" 1<>"$HOSTS/$1/clock"; }

all_managers_agree() {
  local node states
  for node in $MANAGERS; do
    states=$(on "$node" docker node ls --format '{{.ManagerStatus}}') && [[ $states = *Leader* && $states != *Unreachable* ]] || return
    # unlike the list, this is never answered from an outdated copy
    on "$node" docker swarm update --task-history-limit 2 >/dev/null || return
  done
}

# rotate_token MANAGER ROLE
rotate_token() {
  local old
  old=$(on "$1" docker swarm join-token -q "$2") && on "$1" docker swarm join-token --rotate -q "$2" && echo "$old" >>old-tokens
}

# etcd_members kill|start|freeze|thaw MEMBER...: done by stage.py, whose children they are
etcd_members() { echo "$@" >etcd-order.new; mv etcd-order.new etcd-order; within 60 test ! -e etcd-order; }

all_nodes_are_ready() { [ "$(on m1 docker node ls --format '{{.Status}}' | sort -u)" = Ready ] && all_managers_agree; }

# refuse_clients SERVICE add|delete
refuse_clients() {
  local node pid rules="add table inet mistake; delete table inet mistake"
  [ "$2" = delete ] || rules="table inet mistake { chain input { type filter hook input priority 0; iif != lo tcp dport 8000 reject with tcp reset; }; }"
  for node in $(ls "$HOSTS"); do
    for pid in $(on "$node" docker ps -q --filter "name=$1" | on "$node" xargs -r docker inspect -f '{{.State.Pid}}'); do
      nsenter --net="/proc/$pid/ns/net" nft "$rules" || return
    done
  done
}

# erase_host NODE: with the copy of its id left, the daemon would take its data disk for unmounted
erase_host() { find "${HOSTS:?}/$1/data" -xdev -mindepth 1 -delete && rm -f "$HOSTS/$1"/daemon*.id; }

replace_hosts() {
  local node
  for node in $(ls "$HOSTS"); do shoal lab kill "$node" || return; done
  for node in $(ls "$HOSTS"); do
    erase_host "$node" && set_clock "$node" 0 && boot_new_host "$node" || return
  done
}

# boot_new_host NODE: it gets the lab's image, which a real host would pull
boot_new_host() {
  shoal lab reboot "$1" &&
    "$PYTHON" -c 'import sys, shoal.lab.image as image; sys.stdout.buffer.write(image.saved_busybox())' |
    on "$1" timeout 60 docker load -q >/dev/null
}

join_hosts() {
  local node role
  for node in $(ls "$HOSTS" | grep -vx m1); do
    [[ " $MANAGERS " = *" $node "* ]] && role=manager || role=worker
    on "$node" docker swarm join --token "$(on m1 docker swarm join-token -q $role)" "$NETWORK.1:2377" || return
  done
}

# api NODE PATH [FLAG...]
api() { curl -fsS -m 10 --unix-socket "$HOSTS/$1/run/shoal.sock" "http://shoal$2" "${@:3}"; }

list_orders() { nsenter --net="$OUTSIDE" curl -fsS -m 10 --noproxy '*' "http://$FLOATING:8080/orders"; }

# replace_host DEAD MANAGER: what `shoal fleet replace` does over SSH
replace_host() {
  erase_host "$1" && boot_new_host "$1" &&
    on "$2" docker node demote "$1" && within 60 on "$2" docker node rm --force "$1" &&
    on "$1" docker swarm join --token "$(on "$2" docker swarm join-token -q manager)" "$NETWORK.${2#m}:2377"
}
