#!/bin/bash
# An etcd member lacks acknowledged writes after one rename is undone. Needs etcd 3.7, curl, strace, and the ports 29201
# to 29213. With the argument "copy", the old database comes back as it was before the snapshot, and etcd recovers.
set -eu
data=$(mktemp -d)
snap=$data/3/member/snap
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -r "$data"' EXIT
start() { # a member, and a command to run it with
    local n=$1 members=n1=http://127.0.0.1:29201,n2=http://127.0.0.1:29202,n3=http://127.0.0.1:29203
    "${@:2}" etcd --name n$n --data-dir "$data/$n" --initial-cluster $members --snapshot-count 20 \
        --snapshot-catchup-entries 5 --listen-peer-urls http://127.0.0.1:2920$n \
        --initial-advertise-peer-urls http://127.0.0.1:2920$n --listen-client-urls http://127.0.0.1:2921$n \
        --advertise-client-urls http://127.0.0.1:2921$n >>"$data/$n.log" 2>&1 &
}
stop() { kill -9 $! && wait $! 2>/dev/null || true; }
call() { until curl -sf -m 5 "127.0.0.1:2921$1/v3/kv/$2" -d "$3"; do sleep 0.5; done; }
put() { call 1 put "{\"key\": \"$(printf "$1" | base64)\"}" >/dev/null; }
keys() { call "$1" range '{"key": "AA==", "range_end": "AA==", "count_only": true}' | grep -o '"count":"[0-9]*"'; }

start 1 && start 2 && start 3
put first && keys 3 >/dev/null && sleep 1 && stop
for n in $(seq 99); do put "key-$n"; done

# A second name keeps the old database, as the unsynced folder does on the disk.
if [ "${1:-}" = copy ]; then cp "$snap/db" "$data/old"; else ln "$snap/db" "$data/old"; fi
start 3 strace -Dfy -o "$data/calls" -e trace=fsync,fdatasync,rename,renameat,renameat2
echo "n3 has installed a snapshot: $(keys 3)"
sleep 3 && stop
echo "its calls in member/snap:"
grep -F "$snap" "$data/calls" | sed -E "s#$data/3/member/##g; s/^[0-9]+ +//; s/AT_FDCWD[^ ]* //g; s/[0-9]+</</" | uniq

# Undo the last rename, as a power loss may.
mv "$snap/db" "$snap/$(grep -om1 '[0-9a-f]*\.snap\.db' "$data/calls")"
mv "$data/old" "$snap/db"
start 3
echo "linearizable reads: n1 has $(keys 1), n3 has $(keys 3)"
