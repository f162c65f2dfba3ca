#!/bin/bash
# Lists a node's syncs, and then removes the log if its name was never synced.
# Needs the compiled RatisKv, curl and strace, and the ports 29001 and 29011.
set -eu
cd "$(dirname "$0")/../../examples/ratis"
data=$(mktemp -d)
trap 'disown -a; pkill -9 -f "RatisKv .*$data" || true; rm -r "$data"' EXIT

start() { # a command to run the node under
    "$@" java -cp 'target:target/dependency/*' -XX:-UsePerfData \
        RatisKv n1 n1=127.0.0.1:29001 127.0.0.1:29011 "$data/n1" >"$data/output" 2>&1 &
}
request() { curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors "127.0.0.1:29011/kv/$1" "${@:2}"; }

start strace --follow-forks --decode-fds --output "$data/syncs" --trace fsync,fdatasync,syncfs,sync
echo "the write of x: $(request x --request PUT --data 1)"
pkill -9 -f "^java .*$data" && wait $! 2>/dev/null || true
echo "n1 has synced:" && grep -o "$data/n1[^>]*" "$data/syncs" | sed 's,.*/,,' | sort -u

grep -q '/current>' "$data/syncs" || rm "$data"/n1/*/current/log_inprogress_*
start
request y --request PUT --data 1 >/dev/null
curl --silent --output /dev/null --write-out 'the read of x: status %{http_code}\n' 127.0.0.1:29011/kv/x
