#!/bin/bash
# One flipped bit on one Consul server changes what the cluster reads. Needs consul, curl, and the ports 29101 to 29133.
set -eu
data=$(mktemp -d)
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -r "$data"' EXIT
start() {
    consul agent -server -bootstrap-expect 3 -node n$1 -data-dir "$data/$1" -bind 127.0.0.1 -server-port 2910$1 \
        -http-port 2911$1 -serf-lan-port 2912$1 -serf-wan-port -1 -dns-port -1 -retry-join 127.0.0.1:29121 \
        -retry-interval 1s -hcl 'disable_update_check = true, performance { raft_multiplier = 1 }' >>"$data/$1.log" 2>&1 &
    pids[$1]=$!
}
stop() { kill -9 "${pids[$1]}" && wait "${pids[$1]}" 2>/dev/null || true; }
read_at() { until curl -sf "127.0.0.1:2911$1/v1/kv/x?consistent&raw"; do sleep 0.5; done; }
leader() { read_at 1 >/dev/null && curl -s 127.0.0.1:29111/v1/status/leader | tr -d '"' | tail -c 1; }

for n in 1 2 3; do start $n; done
until curl -sf -X PUT -d balance=1000 127.0.0.1:29111/v1/kv/x >/dev/null; do sleep 0.5; done
victim=$(($(leader) % 3 + 1))
until grep -q balance=1000 "$data/$victim/raft/raft.db"; do sleep 0.5; done

# "1" and "9" differ in one bit. Free pages may hold old copies of the entry.
stop $victim
LC_ALL=C sed -i s/balance=1000/balance=9000/g "$data/$victim/raft/raft.db"
start $victim
echo "n$(leader) leads: $(read_at 1)"

while current=$(leader) && [ "$current" != $victim ]; do
    stop "$current" && start "$current" && sleep 3
done
echo "n$victim leads: $(read_at 1), $(read_at 2), $(read_at 3)"
