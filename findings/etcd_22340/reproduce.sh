#!/bin/bash
# An etcd member does not start once the unsynced names in member/snap are undone. Needs etcd, curl, strace, and the
# ports 29221 to 29233. With any argument, nothing is undone, and the member starts.
set -eu
data=$(mktemp -d)
snap=$data/3/member/snap
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -r "$data"' EXIT
start() { # a member, and a command to run it with
    local n=$1 members=n1=http://127.0.0.1:29221,n2=http://127.0.0.1:29222,n3=http://127.0.0.1:29223
    "${@:2}" etcd --name n$n --data-dir "$data/$n" --initial-cluster $members --snapshot-count 20 --logger zap \
        --listen-peer-urls http://127.0.0.1:2922$n --initial-advertise-peer-urls http://127.0.0.1:2922$n \
        --listen-client-urls http://127.0.0.1:2923$n --advertise-client-urls http://127.0.0.1:2923$n >"$data/$n.log" 2>&1 &
}
stop() { kill -9 "$@" && wait "$@" 2>/dev/null || true; }
put() { until curl -sf -m 5 "127.0.0.1:2923$1/v3/kv/put" -d '{"key": "eA=="}' >/dev/null; do sleep 0.5; done; }

start 1 && start 2 && start 3
put 3 && stop $!
for _ in $(seq 50); do put 1; done
stop $(jobs -p) && start 1 && start 2 # Their logs now begin at their snapshots.

cp -al "$snap" "$data/names"
start 3 strace -Dfy -o "$data/calls" -e trace=fsync,fdatasync
put 3 && stop $!
echo "syncs of the WAL: $(grep -c '\.wal>' "$data/calls"), of the folder member/snap: $(grep -c 'member/snap>' "$data/calls")"

# Return to the folder's old names, as a power loss may.
[ $# = 1 ] || { rm -r "$snap" && mv "$data/names" "$snap"; }
start 3 timeout 5
wait $! || true
grep -m 1 '"fatal"\|"panic"' "$data/3.log" | grep -o '"msg":"[^"]*"\|"error":"[^"]*"' || echo "n3 has started"
