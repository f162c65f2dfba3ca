#!/bin/bash
# A dqlite follower with a slow disk dies of SIGSEGV in an election. Needs Debian's go-dqlite, curl, strace as root,
# and the ports 29021 to 29033. Usage: reproduce.sh [control]. In the control, no append is pending at the election.
set -eu
data=$(mktemp -d)
trap '{ kill -9 $(jobs -p); wait; } 2>/dev/null; rm -r "$data"' EXIT
start() {
    dqlite-demo --dir "$data" --db "127.0.0.1:2902$1" --api "127.0.0.1:2903$1" "${@:2}" &
    pids[$1]=$!
}
stall() {
    strace -qq -f -p "${pids[3]}" -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_exit=60s &
    tracer=$!
}
term() { cat "$data"/*:29023/metadata? | cksum; }
put() { curl --silent --output /dev/null --request PUT --data "$1" 127.0.0.1:29031/x; }

start 1
for n in 2 3; do start $n --join 127.0.0.1:29021; done
until [ "$(dqlite --servers 127.0.0.1:29021 demo .cluster | grep -c voter)" = 3 ]; do sleep 1; done
sleep 1

# The first append after a start creates a segment, and so waits for an fsync.
kill -9 "${pids[3]}"
wait "${pids[3]}" 2>/dev/null || true
start 3 --join 127.0.0.1:29021
sleep 3
stall
sleep 1
put 1
sleep 0.7
put 2  # Node 3 would get this with the next heartbeat. Without it, node 3 cannot win the election.
kill -9 "${pids[1]}"
wait "${pids[1]}" 2>/dev/null || true
[ "${1:-}" != control ] || { kill $tracer; sleep 1; stall; }

# The disk recovers after node 2's request for a vote, and before its first heartbeat.
before=$(term)
while [ "$(term)" = "$before" ]; do sleep 0.1; done
kill -STOP "${pids[2]}"
kill $tracer
sleep 2
if kill -0 "${pids[3]}" 2>/dev/null; then
    echo "node 3 still runs"
else
    wait "${pids[3]}" || echo "node 3 exited with $?"
fi
