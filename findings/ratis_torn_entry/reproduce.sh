#!/bin/bash
# Leaves a node's last log entry as a power loss can, and starts the node again: reproduce.sh [OPTION FOR JAVA]
# Needs the compiled RatisKv and curl, and the ports 29001 and 29011.
set -eu
cd "$(dirname "$0")/../../examples/ratis"
data=$(mktemp -d)
trap 'disown -a; pkill -9 -f "RatisKv .*$data" || true; rm -r "$data"' EXIT

start() {
    java -cp 'target:target/dependency/*' -XX:-UsePerfData "$@" \
        RatisKv n1 n1=127.0.0.1:29001 127.0.0.1:29011 "$data/n1" >"$data/output" 2>&1 &
}
request() { curl --silent --fail --retry 15 --retry-delay 1 --retry-all-errors "127.0.0.1:29011/kv/$1" "${@:2}"; }

start
request small --request PUT --data 1 >/dev/null
request large --request PUT --data "$(seq --separator , 1500)" >/dev/null
kill -9 $! && wait $! 2>/dev/null || true

# Only the first block of the large entry reached the disk. The preallocated rest of the segment is still zero.
dd if=/dev/zero of="$(echo "$data"/n1/*/current/log_inprogress_0)" bs=4096 seek=1 count=2 conv=notrunc status=none
start "$@"
request small || grep -m1 ChecksumException "$data/output"
