#!/bin/bash
# Moves two of three nodes to a network namespace of their own, writes there, and reads from the old leader.
# Needs the compiled RatisKv, curl, ip and unshare, and the ports 29001 to 29013.
set -eu
cd "$(dirname "$0")/../../examples/ratis"
data=$(mktemp -d)
trap 'disown -a; pkill -9 -f "RatisKv .*$data" || true; rm -r "$data"' EXIT

start() { # a node's number, and settings
    java -cp 'target:target/dependency/*' -XX:-UsePerfData -Draft.server.read.option=LINEARIZABLE "${@:2}" \
        RatisKv "n$1" n1=127.0.0.1:29001,n2=127.0.0.1:29002,n3=127.0.0.1:29003 "127.0.0.1:2901$1" "$data/n$1" \
        >"$data/n$1.log" 2>&1 &
}
put() { curl --silent --fail --output /dev/null --request PUT --data "$2" "127.0.0.1:2901$1/kv/x"; }
export data && export -f start put

# With these timeouts n1 wins the first election, and later waits a minute before it steps down.
start 1 -Draft.server.rpc.timeout.max=60s -Draft.server.rpc.first-election.timeout.max=300ms
for n in 2 3; do start $n -Draft.server.rpc.timeout.{min=60s,max=61s}; done
until put 1 old; do sleep 0.2; done
echo "n1 reads $(curl --silent 127.0.0.1:29011/kv/x)"

disown -a && pkill -9 -f "RatisKv n[23] .*$data"
unshare --map-root-user --net bash -c '
    ip link set lo up && start 2 && start 3
    until put 2 new || put 3 new; do sleep 0.2; done'
echo "n2 and n3 have acknowledged the value new; n1 reads $(curl --silent 127.0.0.1:29011/kv/x)"
