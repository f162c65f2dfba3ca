#!/bin/bash
# seaweedfs/raft loses an acknowledged write, after a pause and kills.
# Needs the built examples/seaweedfs, curl and ports 29101 to 29113.
# Usage: reproduce.sh [control]. In the control, the leader compacts before it has uncommitted entries.
set -eu
cd "$(dirname "$0")/../../examples/seaweedfs"
entries=390  # The library compacts at 400.
[ "${1:-}" != control ] || entries=450
data=$(mktemp -d)
trap 'kill $(jobs -p); wait; rm -r "$data"' EXIT

start() {
    for n; do
        ./kv -id n$n -peer 127.0.0.1:2910$n -http 127.0.0.1:2911$n -data "$data/$n" \
            -members n1=127.0.0.1:29101,n2=127.0.0.1:29102,n3=127.0.0.1:29103 &
        pids[n]=$!
    done
}
stop() { for n; do kill "${pids[n]}"; wait "${pids[n]}" || true; done; }
put() { curl --fail --silent --max-time 2 --request PUT --data "$3" "127.0.0.1:2911$1/kv/$2" "${@:4}"; }
fill() { put "$1" "filler[1-$2]" 1 --parallel --parallel-immediate --no-progress-meter; }
leader() {  # Print the node that acknowledges a write.
    for _ in {1..100}; do
        for n in 1 2 3; do put $n filler 1 && echo $n && return; done
        sleep 0.2
    done
    echo "no leader" >&2
    return 1
}

start 1 2 3
old=$(leader)
others=($((old % 3 + 1)) $(((old + 1) % 3 + 1)))
fill "$old" $entries
sleep 1

stop "${others[@]}"
fill "$old" 12 || true  # These entries stay uncommitted.
kill -STOP "${pids[old]}"
start "${others[@]}"
new=$(leader) || { kill -CONT "${pids[old]}"; exit 1; }
third=$((6 - old - new))
kill -CONT "${pids[old]}"
fill "$new" 20  # A longer log than the old leader's avoids the bug in voting.
sleep 1

put "$new" x old
sleep 1
stop $third
put "$new" x new
echo "x = new is acknowledged by n$new and n$old, whose log has $(tr -dc '\0' <"$data/$old/log" | wc -c) zero bytes"

stop "$new" "$old"
start "$old" $third
last=$(leader)
echo "after the restart, x is $(curl --silent --max-time 5 "127.0.0.1:2911$last/kv/x")"
