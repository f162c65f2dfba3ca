#!/bin/bash
# Fails a node's writes of raft-meta.tmp with ENOSPC, and starts it again.
# Needs the compiled RatisKv, curl and strace, and the ports 29001 and 29011.
set -eu
cd "$(dirname "$0")/../../examples/ratis"
data=$(mktemp -d)
trap 'disown -a; pkill -9 -f "RatisKv .*$data" || true; rm -r "$data"' EXIT

start() { # a command to run the node under
    "$@" java -cp 'target:target/dependency/*' -XX:-UsePerfData \
        RatisKv n1 n1=127.0.0.1:29001 127.0.0.1:29011 "$data/n1" >"$data/output" 2>&1 &
}
stop() { pkill -9 -f "^java .*$data" && wait $! 2>/dev/null || true; }

start
curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors --request PUT --data 1 127.0.0.1:29011/kv/x >/dev/null
stop
meta=$(echo "$data"/n1/*/current/raft-meta)
echo "before the election, raft-meta has $(wc -c <"$meta") bytes"

start strace --follow-forks --output "$data/writes" --trace-path "$meta.tmp" --trace write --inject write:error=ENOSPC
until grep -qs ENOSPC "$data/writes"; do sleep 0.2; done
sleep 1
stop
echo "after it, $(wc -c <"$meta") bytes"

start timeout 15
wait $! || true
grep -m1 'not found in properties' "$data/output"
