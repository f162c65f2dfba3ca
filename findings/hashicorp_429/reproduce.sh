#!/bin/bash
# A Consul follower whose writes briefly failed does not start again. Needs consul, curl, prlimit, and the ports 29101 to 29123.
set -eu
data=$(mktemp -d)
trap 'kill -9 $(jobs -rp); wait 2>/dev/null; rm -r "$data"' EXIT
start() {  # The output goes through a pipe, which the limit does not affect.
    consul agent -server -bootstrap-expect 3 -node n$1 -data-dir "$data/$1" -bind 127.0.0.1 -server-port 2910$1 \
        -http-port 2911$1 -serf-lan-port 2912$1 -serf-wan-port -1 -dns-port -1 -retry-join 127.0.0.1:29121 \
        -retry-interval 1s -hcl 'disable_update_check = true' > >(cat >"$data/$1.log") 2>&1 &
    pids[$1]=$!
}
try() {  # Under load, limit the follower's file size to $2 for a moment, many times. Then restart the follower.
    timeout 10 curl -s --parallel --parallel-max 8 -X PUT -d x "127.0.0.1:2911$leader/v1/kv/[1-999999]" &>/dev/null &
    while kill -0 $! 2>/dev/null; do
        prlimit --pid "${pids[victim]}" --fsize="$2:"
        prlimit --pid "${pids[victim]}" --fsize=unlimited:
        sleep 0.1
    done
    echo -n "$1: $(grep -c 'failed to append to logs' "$data/$victim.log") failed appends, "
    kill "${pids[victim]}" && wait "${pids[victim]}" || true
    start $victim && sleep 5
    grep -o -m1 -e 'panic: .*' -e 'agent running' "$data/$victim.log"
}

for n in 1 2 3; do start $n; done
until curl -sf -X PUT -d x 127.0.0.1:29111/v1/kv/x >/dev/null; do sleep 0.5; done
leader=$(curl -s 127.0.0.1:29111/v1/status/leader | tr -d '"' | tail -c 1)
victim=$((leader % 3 + 1))
try control unlimited
try "failing writes" 0
