#!/bin/bash
# Leaves n1 with 40 uncommitted entries, and times the first write of n1 and n2: reproduce.sh [OPTION FOR JAVA]
# Needs the compiled RatisKv and curl, and the ports 29001 to 29013.
set -eu
cd "$(dirname "$0")/../../examples/ratis"
data=$(mktemp -d)
stop() { { kill -9 "$@" || true; wait "$@" || true; } 2>/dev/null; }
trap 'stop $(jobs -p); rm -r "$data"' EXIT

start() { # a node's number, and settings
    java -cp 'target:target/dependency/*' -XX:-UsePerfData -XX:TieredStopAtLevel=1 "${@:2}" \
        RatisKv "n$1" n1=127.0.0.1:29001,n2=127.0.0.1:29002,n3=127.0.0.1:29003 "127.0.0.1:2901$1" "$data/n$1" \
        >"$data/n$1.log" 2>&1 &
    pid[$1]=$!
}
put() { curl --silent --fail --max-time 2 --request PUT --data 1 "127.0.0.1:2901$1/kv/$2" "${@:3}" &>/dev/null; }
lead() { # a leader and its follower; the timeouts only decide the election
    start "$1" -Draft.server.rpc.timeout.max=60s -Draft.server.rpc.first-election.timeout.max=300ms
    start "$2" -Draft.server.rpc.timeout.{min=60s,max=61s}
    until put "$1" x; do sleep 0.2; done
}

lead 1 2
stop "${pid[2]}"
put 1 'uncommitted[1-40]' --parallel --parallel-immediate || true
stop "${pid[1]}"
lead 2 3
put 2 'committed[1-40]'
stop "${pid[2]}" "${pid[3]}"

start 1 "$@" && start 2 "$@"
SECONDS=0 result="the first write after"
until put 2 x; do
    ((SECONDS < 45)) || { result="no write for" && break; }
    sleep 0.2
done
echo "$result $SECONDS s; n2 was elected $(grep -c 'CANDIDATE to LEADER' "$data/n2.log") times. Its next index for n1:"
grep 'n1: setNextIndex' "$data/n2.log" | awk '{print $NF}' | uniq | xargs
